//go:build suite

package compat

import (
	"path/filepath"
	"testing"
)

// The release leaves a permissions file in the middle of two rotations, and today's commands
// finish them. With a recent release, nodes of both versions use the file at each step.
func TestRotationsOfAReleaseAreFinished(t *testing.T) {
	forEach(t, since(v020), func(t *testing.T, v *version) {
		c := startCluster(t, v)
		auth := func(v *version, args ...string) string { return c.cli(v, append([]string{"auth"}, args...)...) }
		c.cli(v, "kv", "put", "salary/a", "x", "--token", c.acquire(v, "payroll"))
		oldToken := auth(v, "add", "payroll", "--read=salary/")
		newToken := auth(v, "rotate", "payroll", "--keep-old=24h", "--expires=90d")
		leaked := auth(v, "add", "leaked", "--read=")
		auth(v, "rotate", "leaked", "--keep-old=0s")
		backup := auth(v, "add", "backup", "--backup")
		auth(v, "rotate-secret")
		auth(v, "wait")

		upgraded, other := c.Nodes[0], c.Nodes[1]
		c.upgradeAtLeast(upgraded)
		auth(current, "wait") // both versions compute the same digest of the file
		if got, want := auth(current, "list"), auth(v, "list"); got != want {
			t.Errorf("principals:\n%s\nwant\n%s", got, want)
		}
		read := func(token string) []string { return []string{"kv", "get", "salary/a", "--auth-token", token} }
		wantAccess := func(accepted, refused []string) {
			t.Helper()
			for _, leader := range c.Nodes[:2] {
				c.transfer(leader)
				for _, token := range accepted {
					c.cli(v, append(read(token), "--endpoints", upgraded.URL())...)
					c.cli(v, append(read(token), "--endpoints", other.URL())...)
				}
				for _, token := range refused {
					mustFail(t, c.client(v.program, append(read(token), "--endpoints", leader.URL())...), 1, "unauthenticated")
				}
				c.cli(v, "snapshot", "save", filepath.Join(t.TempDir(), "backup.fp"), "--auth-token", backup)
				mustFail(t, c.client(v.program, read(backup)...), 1, "forbidden")
			}
		}
		wantAccess([]string{oldToken, newToken}, []string{leaked})

		auth(current, "rotate", "payroll", "--finish")
		auth(current, "rotate-secret", "--finish")
		later := auth(current, "add", "later", "--read=other/", "--expires=1d")
		auth(current, "grant", "later", "--read=salary/")
		auth(v, "wait")
		wantAccess([]string{newToken, later}, []string{leaked, oldToken})
	})
}
