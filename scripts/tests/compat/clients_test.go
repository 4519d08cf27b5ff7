//go:build suite

package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

func TestOldClientsWithNewNodes(t *testing.T) {
	forEach(t, older, func(t *testing.T, v *version) { startCluster(t, current).useClients(v) })
}

func TestNewClientsWithOldNodes(t *testing.T) {
	forEach(t, recent, func(t *testing.T, v *version) { startCluster(t, v).useClients(current) })
}

func (c *cluster) useClients(v *version) {
	c.useCLI(v)
	mustOutput(c.t, c.client(buildGoProgram(c.t, v, "goclient")))
	c.wantValue(v, "go/key", "from Go")
	if v == format1 { // it has no Python client, and its restore has no --yes
		return
	}
	mustOutput(c.t, withPython(c.client("python3", testdata("pyclient.py")), v))
	c.wantValue(v, "python/key", "from Python")
	c.cli(v, "snapshot", "restore", "cli.fp", "--yes")
	mustFail(c.t, c.client(v.program, "kv", "get", "python/key"), 1, "not_found")
}

func (c *cluster) wantValue(v *version, key, want string) {
	c.t.Helper()
	if got := c.cli(v, "kv", "get", key); got != want {
		c.t.Errorf("%s is %q, want %q", key, got, want)
	}
}

// useCLI runs the everyday commands of a version. It returns the fields of their JSON output.
func (c *cluster) useCLI(v *version) surface {
	fields := surface{}
	run := func(name string, args ...string) {
		var doc any
		must(c.t, json.Unmarshal([]byte(c.cli(v, append(strings.Fields(name+" -o json"), args...)...)), &doc))
		fields.addJSON("output of "+name+": ", doc)
	}
	run("snapshot save", "cli.fp") // first: format1 can't check a backup with keys that have owners
	run("snapshot inspect", "cli.fp")
	token := c.acquire(v, "cli")
	mustFail(c.t, c.client(v.program, "acquire", "cli"), 1, "lease_held")
	mustFail(c.t, c.client(v.program, "acquire"), 2, "")
	run("acquire", "shared", "--slots=3", "--take=2", "--ttl=1h", "--grace=1s", "--metadata=k=v")
	run("renew", "cli", "--token", token)
	run("kv put", "cli/key", "first", "--token", token, "--if-absent")
	mustFail(c.t, c.client(v.program, "kv", "put", "cli/key", "x", "--token", token, "--if-absent"), 1, "version_mismatch")
	run("kv fence", "cli/key", "--token", token)
	run("kv get", "cli/key")
	run("kv list", "--values")
	run("leases")
	run("kv delete", "cli/key", "--token", token)
	run("release", "cli", "--token", token)
	run("version")
	keeper := c.acquire(v, "keeper") // stays held, so that the watermark stays
	run("kv put", "cli/deleted", "x", "--token", keeper)
	run("kv delete", "cli/deleted", "--token", keeper)
	c.cli(v, "lock", "cli", "--ttl=1h", "--", v.program, "kv", "put", "cli/key", "locked")
	mustFail(c.t, c.client(v.program, "kv", "put", "cli/key", "late", "--token", token), 1, "stale_token")
	c.wantValue(v, "cli/key", "locked")
	if v.has(v020) {
		run("history", "cli")
		run("auth list")
		run("kv put", "prefix/key", "x", "--token", keeper)
		run("kv delete-prefix", "prefix/", "--yes")
	}
	if v != format1 { // its watch asks for the kind "refusal", which nodes refuse
		fields.addJSON("output of watch: ", c.firstRefusal(v))
	}
	poll.Succeeds(c.t, func() error { // its exit code depends on the cluster's health
		out, err := output(c.client(v.program, "cluster", "status", "-o", "json"))
		var doc map[string]any
		if err == nil {
			must(c.t, json.Unmarshal([]byte(out), &doc))
			delete(doc, "floor_lease") // comes and goes
			fields.addJSON("output of cluster status: ", doc)
		}
		return err
	})
	return fields
}

// firstRefusal watches until the first refused write.
func (c *cluster) firstRefusal(v *version) (event map[string]any) {
	cmd := c.client(v.program, "watch", "--from=1", "--kind=refused", "-o", "json")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	events, err := cmd.StdoutPipe()
	must(c.t, err)
	must(c.t, cmd.Start())
	defer time.AfterFunc(patience, func() { cmd.Process.Kill() }).Stop()
	decoder := json.NewDecoder(events)
	err = decoder.Decode(&event)
	if err == nil && event["kind"] == "restored" { // a new cluster's first event
		event = nil
		err = decoder.Decode(&event)
	}
	cmd.Process.Kill()
	cmd.Wait()
	if err != nil || event["kind"] != "refused" || event["key"] != "cli/key" {
		c.t.Fatalf("%s: got %v and %v, want the refused write\n%s", cmd, event, err, &stderr)
	}
	return event
}

// buildGoProgram builds a program of testdata in a module of its own, with the client of a version.
func buildGoProgram(t *testing.T, v *version, name string) string {
	source, err := os.ReadFile(testdata(name + "/main.go"))
	must(t, err)
	dir := newGoModule(t, v, "main.go", source, current)
	mustOutput(t, command(t.Context(), dir, "go", "build", "-buildvcs=false", "-ldflags=-w"))
	return filepath.Join(dir, "goclient")
}

// newGoModule makes a module of one file that requires version v. The source has the import paths of writtenFor.
func newGoModule(t *testing.T, v *version, file string, source []byte, writtenFor *version) (dir string) {
	dir = t.TempDir()
	source = bytes.ReplaceAll(source, []byte(`"`+writtenFor.module+"/"), []byte(`"`+v.module+"/")) // 'make module' renames it
	must(t, os.WriteFile(filepath.Join(dir, file), source, 0o600))
	mod := fmt.Appendf(nil, "module goclient\ngo 1.27.0\nrequire %s v0.0.0\nreplace %[1]s => %q\n", v.module, v.source)
	must(t, os.WriteFile(filepath.Join(dir, "go.mod"), mod, 0o600))
	return dir
}
