package databases

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"fencepost/guard"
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

// BenchmarkPgbench compares the throughput of 8 connections with and without the guard. The
// variants alternate, and each ratio is the median of the rounds. The server does not fsync,
// which would hide the guard's cost.
func BenchmarkPgbench(b *testing.B) {
	const rounds, goal = 9, 0.7
	s := start(b, guard.Postgres)
	pgbench := func(database string, args ...string) []byte {
		args = append(args, "-h", "127.0.0.1", "-p", strconv.Itoa(s.port), "-U", "postgres", database)
		out, err := exec.Command("pgbench", args...).CombinedOutput()
		if err != nil {
			b.Fatalf("pgbench: %v\n%s", err, out)
		}
		return out
	}
	throughput := func(database, call string) float64 {
		script := filepath.Join(s.dir, "script")
		if err := os.WriteFile(script, []byte("BEGIN;\n"+call+"\n"+tpcb+"COMMIT;\n"), 0o600); err != nil {
			b.Fatal(err)
		}
		out := pgbench(database, "-n", "-s", "8", "-c", "8", "-T", "2", "-f", script)
		return must(strconv.ParseFloat(string(regexp.MustCompile(`tps = ([0-9.]+)`).FindSubmatch(out)[1]), 64))
	}
	s.client("CREATE DATABASE protected;", "")
	for database, protection := range map[string]string{"postgres": "", "protected": must(guard.Postgres.Protect("pgbench_accounts"))} {
		pgbench(database, "-i", "-s", "8")
		s.client("\\c "+database+"\nALTER DATABASE "+database+" SET idle_in_transaction_session_timeout = 0;"+must(guard.Postgres.Schema())+protection, "")
	}
	const concurrent = "SELECT fencepost_guard_concurrent('pgbench_accounts', 'bank', 1);"
	ratios := map[string][]float64{}
	for range rounds {
		serial := throughput("postgres", "SELECT fencepost_guard('pgbench_accounts', 'bank', 1);")
		guarded, unguarded := throughput("postgres", concurrent), throughput("postgres", "")
		for name, tps := range map[string]float64{"serial": serial, "concurrent": guarded, "concurrent-protected": throughput("protected", concurrent)} {
			ratios[name] = append(ratios[name], tps/unguarded)
		}
	}
	for name, values := range ratios {
		slices.Sort(values)
		b.ReportMetric(values[rounds/2], name+"/unguarded")
		b.Logf("%s: %.2f", name, values)
	}
	if got := ratios["concurrent"][rounds/2]; got < goal {
		b.Errorf("concurrent transactions reach %.2f of the unguarded throughput, want %.2f", got, goal)
	}
}
