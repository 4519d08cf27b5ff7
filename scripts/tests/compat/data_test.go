//go:build suite

package compat

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"fencepost/fsm"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdir"
)

// fill writes keys of every kind, some into a snapshot and some after it. It returns their token.
func (c *cluster) fill(v *version) (token string) {
	token = c.acquire(v, "writer")
	must(c.t, os.WriteFile(filepath.Join(c.Dir, "value"), bytes.Repeat([]byte{0, 0xff}, 256<<10), 0o600))
	kv := func(args ...string) { c.cli(v, append([]string{"kv", "--token=" + token}, args...)...) }
	kv("put", "largest", "--file=value")
	kv("put", "größe/50% ?#", "{}", "--content-type=application/json")
	kv("put", "deleted", "x")
	c.awaitSnapshots()
	kv("put", "empty", "")
	kv("put", "plain", "text")
	kv("delete", "deleted")
	if v != format1 {
		kv("put", "open", "x", "--open")
	}
	return token
}

func (c *cluster) list(n *nodes.Node, consistency string) (map[string]wire.Key, error) {
	body, err := c.get(n, "/v1/kv?values=true&limit=1000&consistency="+consistency)
	if err != nil {
		return nil, err
	}
	var page wire.Keys
	err = json.Unmarshal([]byte(body), &page)
	keys := map[string]wire.Key{}
	for _, k := range page.Keys {
		keys[k.Key] = k
	}
	return keys, err
}

// keys returns all keys, once every node has the same.
func (c *cluster) keys() (keys map[string]wire.Key) {
	c.t.Helper()
	poll.Succeeds(c.t, func() (err error) {
		if keys, err = c.list(c.Nodes[0], "linearizable"); err != nil {
			return err
		}
		for _, n := range c.Nodes {
			if own, err := c.list(n, "stale"); err != nil || !reflect.DeepEqual(own, keys) {
				return fmt.Errorf("%s has other keys than the leader (error: %v)", n.Name, err)
			}
		}
		return nil
	})
	return keys
}

// wantKeys compares values, versions, tokens, watermarks, content types and owners.
func (c *cluster) wantKeys(want map[string]wire.Key) {
	c.t.Helper()
	if got := c.keys(); len(want) == 0 || !reflect.DeepEqual(got, want) {
		c.t.Fatalf("keys:\ngot  %+v\nwant %+v", got, want)
	}
}

func number(t *testing.T, text string) uint64 {
	t.Helper()
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	must(t, err)
	return n
}

// The migration uses the commands that the error message prints.
func TestFormat1MigratesAsItsErrorSays(t *testing.T) {
	t.Parallel()
	need(t, format1)
	old := startCluster(t, format1)
	token := old.fill(format1)
	old.cli(format1, "kv", "put", " spaces ", "kept", "--token", token)
	want := old.keys()
	old.Terminate(old.Nodes...)

	before := testdir.Contents(t, filepath.Join(old.Dir, "n1"))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	advice := mustFail(t, command(ctx, old.Dir, current.program, old.Nodes[0].Args()...), 1, "format 1")
	mustFail(t, old.client(current.program, "recover", "--data-dir=n1", "--yes"), 1, "snapshot save")
	mustFail(t, old.client(current.program, "debug", "log", "--data-dir=n1"), 1, "snapshot save")
	if after := testdir.Contents(t, filepath.Join(old.Dir, "n1")); after != before {
		t.Fatalf("the refused directory has changed from\n%s\nto\n%s", before, after)
	}
	steps := regexp.MustCompile(`(?m)^ +fencepost (.*)$`).FindAllStringSubmatch(advice, -1)
	if len(steps) != 2 {
		t.Fatalf("want two commands in: %s", advice)
	}

	old.start(format1, old.Nodes...)
	old.wantKeys(want)
	old.cli(format1, strings.Fields(steps[0][1])...)
	old.Terminate(old.Nodes...)
	c := startCluster(t, current)
	restore := c.client(current.program, strings.Fields(steps[1][1])...)
	restore.Dir = old.Dir
	if out, err := restore.CombinedOutput(); err != nil || !bytes.Contains(out, []byte(`"_spaces_"`)) {
		t.Fatalf("want a restore that names the renamed key, got %v: %s", err, out)
	}

	renamed := want[" spaces "]
	delete(want, renamed.Key)
	renamed.Key = "_spaces_"
	want[renamed.Key] = renamed
	c.wantKeys(want)
	mustFail(t, c.client(current.program, "kv", "put", "plain", "late", "--token", token), 1, "stale_token")
	next := c.acquire(current, "another")
	if number(t, next) <= number(t, token) {
		t.Errorf("token %s follows %s", next, token)
	}
	for key := range want {
		c.cli(current, "kv", "put", key, "open to any lease", "--token", next)
	}
	c.cli(current, "kv", "move", "plain", "--to", "another", "--to-token", next, "--force")
	mustFail(t, c.client(current.program, "kv", "put", "plain", "x", "--token", c.acquire(current, "third")), 1, "wrong_lease")
}

func TestDataDirectoryAndPermissionsOpenWhole(t *testing.T) {
	forEach(t, releases, func(t *testing.T, v *version) {
		c := startCluster(t, v)
		token := c.fill(v)
		reader := c.cli(v, "auth", "add", "reader", "--read=pl", "--read=größe/", "--watch=w/")
		c.cli(v, "auth", "add", "machine", "--certificate=machine.test", "--acquire=a/", "--write=b/")
		once := []string{"kv", "put", "once", "x", "--token", token, "--idempotency-key=before-the-upgrade"}
		c.cli(v, once...)
		want := c.keys()
		c.Terminate(c.Nodes[0])
		c.Kill(c.Nodes[1:]...)

		c.start(current, c.Nodes...)
		c.cli(current, once...) // remembered, so the key keeps its version
		c.wantKeys(want)
		c.cli(current, "kv", "put", "plain", "still held", "--token", token, "--guard=held")
		if next := c.acquire(current, "next"); number(t, next)-number(t, token) > smallToken {
			t.Errorf("the index has jumped: token %s follows token %s", next, token)
		}
		if got, want := c.cli(current, "auth", "list"), c.cli(v, "auth", "list"); got != want {
			t.Errorf("principals:\n%s\nwant\n%s", got, want)
		}
		c.cli(current, "kv", "get", "plain", "--auth-token", reader)
		mustFail(t, c.client(current.program, "kv", "get", "empty", "--auth-token", reader), 1, "forbidden")
		c.cli(current, "auth", "add", "later", "--read=")
		c.cli(v, "auth", "can", "later", "read") // nodes of both versions share the file during an upgrade

		if v.logFormat == fsm.Understands { // the way back stays open
			c.awaitNewSnapshot(c.Nodes[0])
			want = c.keys()
			c.Kill(c.Nodes...)
			c.start(v, c.Nodes...)
			c.wantKeys(want)
		}
	})
}

// The tests of fsm and cluster replay these vectors. Regenerated ones would hide a change of the format.
func TestReleasedVectorsAreFrozen(t *testing.T) {
	newest := releases[len(releases)-1]
	for format := 1; format <= newest.logFormat; format++ {
		dir := fmt.Sprint("testdata/format/", format)
		if _, err := os.Stat(filepath.Join(current.source, dir, "released")); err != nil {
			t.Errorf("log format %d is not marked as released: %v", format, err)
		}
		diff := command(t.Context(), current.source, "git", "diff", "--name-only", newest.commit, "--", dir, ":!"+dir+"/released")
		if changed := mustOutput(t, diff); changed != "" {
			t.Errorf("released vectors have changed; restore them from commit %s:\n%s", newest.name, changed)
		}
	}
}

func TestBackupsRestoreWholeInBothDirections(t *testing.T) {
	forEach(t, releases, func(t *testing.T, v *version) {
		old, c := startCluster(t, v), startCluster(t, current)
		old.fill(v)
		want, file := old.keys(), filepath.Join(t.TempDir(), "backup.fp")
		old.cli(v, "snapshot", "save", file)
		c.cli(current, "snapshot", "restore", file, "--force", "--yes")
		c.wantKeys(want)

		c.cli(current, "kv", "put", "later", "x", "--token", c.acquire(current, "later"))
		want = c.keys()
		c.cli(current, "snapshot", "save", file)
		old.cli(v, "snapshot", "restore", file, "--force", "--yes")
		old.wantKeys(want)
	})
}
