package rules

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

// tpcb is the body of pgbench's default transaction.
const tpcb = `\set aid random(1, 100000 * :scale)
\set bid random(1, :scale)
\set tid random(1, 10 * :scale)
\set delta random(-5000, 5000)
UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;
SELECT abalance FROM pgbench_accounts WHERE aid = :aid;
UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = :bid;
INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES (:tid, :bid, :aid, :delta, CURRENT_TIMESTAMP);
`

// BenchmarkPgbench compares the throughput of 8 connections with and without the guard. All
// variants use the same tables, so that none finds a colder cache. They alternate, and each ratio
// is the median of the rounds. The server does not fsync, which would hide the guard's cost.
func BenchmarkPgbench(b *testing.B) {
	const rounds, goal = 9, 0.7
	s := dbserver.Start(b, guard.Postgres)
	pgbench := func(args ...string) []byte {
		args = append(args, "-h", "127.0.0.1", "-p", strconv.Itoa(s.Port), "-U", "postgres", "postgres")
		out, err := exec.Command("pgbench", args...).CombinedOutput()
		if err != nil {
			b.Fatalf("pgbench: %v\n%s", err, out)
		}
		return out
	}
	pgbench("-i", "-s", "8")
	s.Client("ALTER DATABASE postgres SET idle_in_transaction_session_timeout = 0;"+must.Get(guard.Postgres.Schema()), "")
	const concurrent = "SELECT fencepost_guard_concurrent('pgbench_accounts', 'bank', 1);"
	calls := map[string]string{"concurrent": concurrent, "concurrent-protected": concurrent, "serial": "SELECT fencepost_guard('pgbench_accounts', 'bank', 1);"}
	throughput := func(variant string) float64 {
		if variant == "concurrent-protected" {
			s.Client(must.Get(guard.Postgres.Protect("pgbench_accounts")), "")
			defer s.Client(must.Get(guard.Postgres.Unprotect("pgbench_accounts")), "")
		}
		script := filepath.Join(s.Dir, "script")
		if err := os.WriteFile(script, []byte("BEGIN;\n"+calls[variant]+"\n"+tpcb+"COMMIT;\n"), 0o600); err != nil {
			b.Fatal(err)
		}
		out := pgbench("-s", "8", "-c", "8", "-T", "3", "-f", script)
		return must.Get(strconv.ParseFloat(string(regexp.MustCompile(`tps = ([0-9.]+)`).FindSubmatch(out)[1]), 64))
	}
	throughput("unguarded") // warms the cache
	order := []string{"concurrent", "unguarded", "concurrent-protected", "serial"}
	ratios := map[string][]float64{}
	for range rounds {
		tps := map[string]float64{}
		for _, variant := range order {
			tps[variant] = throughput(variant)
		}
		for variant := range calls {
			ratios[variant] = append(ratios[variant], tps[variant]/tps["unguarded"])
		}
		slices.Reverse(order)
	}
	for name, values := range ratios {
		slices.Sort(values)
		b.ReportMetric(values[rounds/2], name+"/unguarded")
		b.Logf("%s: %.2f", name, values)
		if got := values[rounds/2]; name == "concurrent" && got < goal {
			b.Errorf("%s transactions reach %.2f of the unguarded throughput, want %.2f", name, got, goal)
		}
	}
}
