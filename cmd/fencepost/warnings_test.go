package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
)

// warningsOf reads a command's settings, but does not run it.
func warningsOf(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	var said strings.Builder
	root := newRootCommand(&environment{system: "linux", stdin: strings.NewReader(stdin), stdout: &said, stderr: &said})
	cmd, _, err := root.Find(args)
	if err != nil {
		t.Fatal(err)
	}
	cmd.RunE = func(*cobra.Command, []string) error { return nil }
	root.SetArgs(args)
	if err := root.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	return said.String()
}

func TestASettingThatIsNotUsedAsGivenSaysSo(t *testing.T) {
	const trailing = "--trailing-entries 5 is below the minimum: using 256"
	for _, tt := range []struct{ line, env, file, want string }{
		{line: "server --trailing-entries 5 --log-level error", want: trailing},
		{line: "server", env: "FENCEPOST_TRAILING_ENTRIES=5", want: trailing},
		{line: "server", file: "server: {trailing-entries: 5, log-json: true}", want: `"@message":"` + trailing},
		{line: "server", env: "FENCEPOST_TRAILING_ENTRIS=5", want: "did you mean FENCEPOST_TRAILING_ENTRIES?"},
		{line: "server", file: "timeout: 1s\n---\nserver: {name: a}", want: "all but the first are ignored"},
		{line: "server", file: "server:\n  data-dir: a\u00a0\n", want: "standard input: line 2 has a no-break space (U+00A0)"},
		{line: "leases", file: "# a\u2028timeout: 1s\n", want: "line 1 has an invisible character (U+2028)"},
		{line: "server --max-queue 9 --max-waiters 4", want: "using 4"},
		{line: "server --expect 1 --peers a,b", want: "waits for all 2"},
		{line: "server --memory-limit 1GiB", env: "GOMEMLIMIT=2GiB", want: "using 2GiB"},
		{line: "server --insecure-no-auth --auth-file a", want: "--insecure-no-auth is ignored"},
		{line: "server --tls-client-ca=", want: "--tls-client-ca is empty"},
		{line: "server --endpoints a", want: "--endpoints is ignored"},
		{line: "dev --tls-cert a", want: "--tls-cert is ignored"},
		{line: "guard sql -o json", want: "--output is ignored"},
		{line: "leases --tls-ca a", want: "not encrypted"},
		{line: "leases --tls-cert a --endpoints http://a:1", want: "not encrypted"},
		{line: "leases --tls-ca a --endpoints a:1,http://b:1", want: "endpoint http://b:1 does not use TLS"},
		{line: "leases --endpoints https://a:1,http://b:1,HTTP://c:1,http://b:1,d:1", want: "endpoint http://b:1, http://c:1 does not use TLS"},
		{line: "bench", file: "endpoints: ['https://a:1, http://b:1']", want: "endpoint http://b:1 does not use TLS"},
		{line: "acquire a --ttl 100.5ms", want: "using 101ms"},
		{line: "lock a --kill-after 1m -- true", want: "using 2s"},
		{line: "kv move k --open --to-token 4", want: "--to-token is ignored"},
		{line: "kv move k --force --from a", want: "--from is ignored"},
		{line: "watch --kind kv --renewals", want: "--renewals is ignored"},
		{line: "dev --data-dir=", want: "--data-dir is empty"},

		{line: "server --trailing-entries 256 --max-waiters 4", env: "FENCEPOST_SERVICE_HOST=a", file: "endpoints: [a]\n---\n"},
		{line: "lock a --wait forever -- true", env: "FENCEPOST_TO_TOKEN=4"},
		{line: "leases --tls-ca a --endpoints https://a:1"},
		{line: "leases --tls-ca a --endpoints a:1"},
		{line: "leases --endpoints https://a:1,b:1"},
		{line: "leases --auth-token a --endpoints a:1"},
		{line: "leases --endpoints https://a:1,http://me:s3cret,s3cret@b:1"},
		{line: "leases --endpoints https://a:1,http://b:1?token=s3cret"},
		{line: "dev", env: "FENCEPOST_ENDPOINTS=https://a:1,http://b:1"},
	} {
		t.Run(tt.line, func(t *testing.T) {
			if name, value, ok := strings.Cut(tt.env, "="); ok {
				t.Setenv(name, value)
			}
			t.Setenv("FENCEPOST_CONFIG", "-")
			if got := warningsOf(t, tt.file, strings.Fields(tt.line)...); !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestRootIsWarnedOfAnotherUsersDataDirectory(t *testing.T) {
	dir := t.TempDir()
	if os.Geteuid() != 0 || os.Chown(dir, 65534, 65533) != nil {
		t.Skip("needs root")
	}
	if got := warningsOf(t, "", "server", "--data-dir", dir); !strings.HasSuffix(got, "chown -R 65534:65533 "+display.Quoted(dir)+"\n") {
		t.Errorf("got %q", got)
	}
}

func TestRecoverWarnsOfLinksInTheDataDirectory(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("elsewhere", filepath.Join(dir, "snapshots")); err != nil {
		t.Fatal(err)
	}
	if got := warningsOf(t, "", "recover", "--data-dir", dir); !strings.Contains(got, "from snapshots to elsewhere") {
		t.Errorf("got %q", got)
	}
}

func TestAuthWarnsOfHardLinks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "auth.yaml")
	exitsWith(t, exitDone, "", "auth", "add", "x", "--auth-file", path)
	if err := os.Link(path, path+".link"); err != nil {
		t.Fatal(err)
	}
	if got := warningsOf(t, "", "auth", "remove", "x", "--auth-file", path); !strings.Contains(got, "hard links") {
		t.Errorf("got %q", got)
	}
}

func TestListsInTheFileKeepTheirItems(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "auth.yaml")
	exitsWith(t, exitDone, "auth: {add: {read: [a, 'b,c'], write: [], watch: }}", "auth", "add", "x", "--auth-file", path, "--config", "-")
	var list struct {
		Principals []struct{ Read, Write, Watch []string }
	}
	cli.JSON(t, &list, "auth", "list", "--auth-file", path)
	if x := list.Principals[0]; !slices.Equal(x.Read, []string{"a", "b,c"}) || len(x.Write)+len(x.Watch) > 0 {
		t.Errorf("got %q", x)
	}
	var result struct{ Allowed, Removed bool }
	cli.JSON(t, &result, "auth", "can", "x", "read", "a", "--auth-file", path)
	cli.JSON(t, &result, "auth", "remove", "x", "--auth-file", path)
	if !result.Allowed || !result.Removed {
		t.Errorf("got %+v", result)
	}
	n := workingNode(t)
	exitsWith(t, exitDone, `acquire: {metadata: {a: 'x,y=z', b: 'say "hi"'}}`, "acquire", "jobs/a", "--endpoints", n.URL, "--config", "-")
	var sent wire.AcquireRequest
	if _, body := n.last(t); json.Unmarshal([]byte(body), &sent) != nil || sent.Metadata["a"] != "x,y=z" || sent.Metadata["b"] != `say "hi"` {
		t.Errorf("sent %s", body)
	}
}
