package recipes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"fencepost/integrations/trial"
	"fencepost/scripts/testkit/testtools"
)

// A redis is a server with the page's settings.
type redis struct {
	t         *testing.T
	dir, port string
	kill      func()
}

func startRedis(t *testing.T) *redis {
	testtools.Need(t, "redis-server", "redis-cli")
	r := &redis{t: t, dir: t.TempDir(), port: fmt.Sprint(testtools.Ports(t, 1)[0])}
	must(t, os.WriteFile(filepath.Join(r.dir, "fence.lua"), []byte(shown(t, "Redis", "lua")), 0o600))
	r.run()
	return r
}

func (r *redis) run() {
	r.kill = start(r.t, exec.Command("redis-server", "--bind", "127.0.0.1", "--port", r.port, "--dir", r.dir, "--repl-diskless-sync-delay", "0",
		"--maxmemory-policy", "noeviction", "--appendonly", "yes", "--appendfsync", "always"))
	trial.Eventually(r.t, "Redis answers", func() bool { return r.cli("DBSIZE") == "0" || r.cli("EXISTS {report}:fence") == "1" })
}

func (r *redis) cli(command string) string {
	cmd := exec.Command("redis-cli", append([]string{"-h", "127.0.0.1", "-p", r.port}, strings.Fields(command)...)...)
	cmd.Dir = r.dir
	out, _ := cmd.CombinedOutput() // errors are compared like answers
	return strings.TrimSpace(string(out))
}

// fenced runs the page's command with another lease, token and command.
func (r *redis) fenced(arguments string) string {
	command, _, _ := strings.Cut(strings.TrimPrefix(shown(r.t, "Redis", "console"), "$ redis-cli"), " , ")
	return r.cli(strings.ReplaceAll(command, "'", "") + " , " + arguments)
}

func (r *redis) want(arguments, want string) {
	r.t.Helper()
	if got := strings.TrimPrefix(r.fenced(arguments), "ERR "); got != want {
		r.t.Errorf("%s: got %q, want %q", arguments, got, want)
	}
}

func TestRedisRefusesOldTokens(t *testing.T) {
	t.Parallel()
	r := startRedis(t)
	r.want("payroll 9 SET old", "OK")
	r.want("payroll 42 GET", "old")
	r.want("payroll 9 SET late", "stale_token")
	r.want("mailer 50 SET other", "wrong_lease")
	for _, bad := range []string{"0", "x", "1e9", "nan", "0x99", "99.5"} {
		r.want("payroll "+bad+" SET bad", "invalid_token")
	}
	r.want("payroll 42 GET", "old")
	r.want("payroll 9007199254740991 DEL", "1")
	r.kill()
	r.run()
	r.want("payroll 9007199254740990 SET late", "stale_token")
}

func TestRedisWithManyWriters(t *testing.T) {
	t.Parallel()
	r := startRedis(t)
	var writers sync.WaitGroup
	for token := 10; token < 42; token++ {
		writers.Go(func() { r.fenced(fmt.Sprintf("payroll %d RPUSH %[1]d", token)) })
	}
	writers.Wait()
	if got := strings.Fields(r.cli("LRANGE {report} 0 -1")); !slices.IsSorted(got) || !slices.Contains(got, "41") {
		t.Errorf("tokens wrote in the order %v", got)
	}
}

// These are the limits that the page warns of.
func TestRedisCanLoseTheWatermark(t *testing.T) {
	t.Parallel()
	primary, replica := startRedis(t), startRedis(t)
	primary.want("payroll 9 SET old", "OK")
	replica.cli("REPLICAOF 127.0.0.1 " + primary.port)
	trial.Eventually(t, "the replica follows", func() bool { return replica.cli("GET {report}") == "old" })
	replica.cli("REPLICAOF NO ONE")
	primary.want("payroll 42 SET new", "OK")
	replica.want("payroll 9 SET late", "OK")

	for _, test := range []struct{ policy, want string }{{"noeviction", "stale_token"}, {"allkeys-lru", "OK"}} {
		primary.cli("CONFIG SET maxmemory-policy " + test.policy + " maxmemory 1")
		trial.Eventually(t, "Redis is full", func() bool { return strings.HasPrefix(primary.cli("SET filler x"), "OOM") })
		primary.cli("CONFIG SET maxmemory 0")
		primary.want("payroll 9 SET late", test.want)
	}
}
