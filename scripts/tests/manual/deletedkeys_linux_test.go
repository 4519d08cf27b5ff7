package manual

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

type storedKey struct {
	Value []byte `json:"value_base64"`
	Type  string `json:"content_type"`
	Lease string `json:"lease"`
}

func (k storedKey) String() string {
	return fmt.Sprintf("%d bytes %.60q of type %q and lease %q", len(k.Value), k.Value, k.Type, k.Lease)
}

func putKeys(c *nodes.TestCluster, keys map[string]storedKey) {
	for name, k := range keys {
		lease := k.Lease
		if lease == "" {
			lease = "opener"
		}
		token := c.API.Acquire(url.PathEscape(lease), time.Hour)
		op := map[string]any{"op": "put", "lease": lease, "key": name, "open": k.Lease == "", "value_base64": base64.StdEncoding.EncodeToString(k.Value)}
		if k.Type != "" {
			op["content_type"] = k.Type
		}
		body, _ := json.Marshal(map[string]any{"tokens": map[string]uint64{lease: token}, "ops": []any{op}})
		nodes.Expect(c.T, "write", c.API.Do("POST", "/v1/txn", string(body)), 200, "", "")
		nodes.Expect(c.T, "release", c.API.Release(url.PathEscape(lease), token), 200, "", "")
	}
}

func wantKeys(t *testing.T, c *nodes.TestCluster, want map[string]storedKey) {
	t.Helper()
	var list struct {
		Keys []struct {
			Key string `json:"key"`
			storedKey
		}
	}
	cli.JSON(t, &list, "kv", "list", "--values", "--endpoints", c.Endpoints())
	for _, got := range list.Keys {
		if k, ok := want[got.Key]; !ok || string(got.Value) != string(k.Value) || got.Type != k.Type || got.Lease != k.Lease {
			t.Errorf("%q: got %v, want %v", got.Key, got.storedKey, k)
		}
	}
	if len(list.Keys) != len(want) {
		t.Errorf("got %d keys, want %d", len(list.Keys), len(want))
	}
}

func TestTheRecipeBringsBackDeletedKeysAndTouchesNothingElse(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts two servers, and many commands")
	}
	t.Parallel()
	testtools.Need(t, "bash", "jq")
	c := testtools.StartNodes(t, 1)
	dir := t.TempDir()
	config := "endpoints: [" + c.Endpoints() + "]\ntimeout: 2m\nkv:\n  put:\n    open: true\n"
	if err := os.WriteFile(filepath.Join(dir, "production.yaml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	steps := testdocs.Blocks(t, "docs/operations/backups.md", "Bring back deleted keys", "sh")
	// Everything in the reader's environment leads to production. The prefix looks like a flag.
	follow := func(step int, env ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", strings.ReplaceAll(steps[step-1].Text, "reports/", "-r/"))
		cmd.Dir = dir
		cmd.Env = append([]string{
			"PATH=" + filepath.Dir(testtools.Program(t)) + ":" + os.Getenv("PATH"), "TMPDIR=" + os.TempDir(),
			"FENCEPOST_CONFIG=production.yaml", "FENCEPOST_ENDPOINTS=" + c.Endpoints(), "FENCEPOST_DATA_DIR=" + c.Nodes[0].Dir,
			"FENCEPOST_LEASE=another", "FENCEPOST_TOKEN=1",
		}, env...)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	mustFollow := func(step int) string {
		t.Helper()
		out, err := follow(step)
		if err != nil {
			t.Fatalf("step %d: %v: %s", step, err, out)
		}
		return out
	}
	largest := make([]byte, 512<<10)
	for i := range largest {
		largest[i] = byte(i)
	}
	want := map[string]storedKey{
		"-r/binary":                        {largest, "application/gzip", "reports"},
		"-r/empty":                         {nil, "", "--help"},
		"-r/a  'b' \"c\" \\n $(d) * %2F?#": {[]byte("lines\n\n"), "text/plain; charset=utf-8", "a b/$c"},
		"-r/日本\u2028\u00a0":                {[]byte("null"), "", "null"},
		"-r/open":                          {[]byte("-"), "", ""},
	}
	busy := map[string]storedKey{"-r/busy": {[]byte("v"), "", "running"}}
	putKeys(c, want)
	putKeys(c, busy)
	putKeys(c, map[string]storedKey{"-r/early": {Lease: "reports"}, "-r/late": {Lease: "reports"}, "other": {Lease: "reports"}})
	cli.Expect(t, cli.ExitDone, "", "snapshot", "save", filepath.Join(dir, "backup.fp"), "--endpoints", c.Endpoints())
	for _, prefix := range []string{"-r/", "other"} {
		if code, _, stderr := cli.Run(t, "", "kv", "delete-prefix", "--yes", "--timeout=2m", "--endpoints", c.Endpoints(), "--", prefix); code != cli.ExitDone {
			t.Fatal(stderr)
		}
	}
	early := map[string]storedKey{"-r/early": {[]byte("newer"), "", "reports"}}
	putKeys(c, early)
	running := c.API.Acquire("running", time.Hour)

	if out, err := follow(1, "TMPDIR="+filepath.Join(dir, "absent")); err == nil || !strings.Contains(out, "temporary directory") {
		t.Errorf("step 1 without its node: %v: %s", err, out)
	}
	mustFollow(1)
	wantKeys(t, c, early)
	mustFollow(2)
	late := map[string]storedKey{"-r/late": {[]byte("newer"), "", "reports"}}
	putKeys(c, late)
	mustFollow(3)

	maps.Copy(want, early)
	maps.Copy(want, late)
	wantKeys(t, c, want)
	if got := mustFollow(2); got != "-r/busy\n" {
		t.Errorf("still missing: %q, want only the key whose lease is held", got)
	}

	nodes.Expect(t, "the running job's release", c.API.Release("running", running), 200, "", "")
	mustFollow(3)

	maps.Copy(want, busy)
	wantKeys(t, c, want)
}
