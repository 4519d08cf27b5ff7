package orms

import (
	"slices"
	"testing"
	"time"

	"fencepost/guard"
)

// Cost reports the throughput of fenced transactions, as a share of that of the same transactions
// outside a scope. Each has five statements, and one connection runs them one after another.
// Fenced and unfenced rounds alternate in one process, and the result is the median of their ratios.
func Cost(b *testing.B, tools *Tools, server *Server, a Adapter) {
	statements := []step{read(), write("a"), write("b"), read(), write("c")}
	inTransaction, inAutoCommit := usualShares(a, server.Dialect)
	b.Run("transaction", func(b *testing.B) { cost(b, tools, server, a, transaction(statements...), tolerance*inTransaction) })
	b.Run("auto-commit", func(b *testing.B) { cost(b, tools, server, a, block(statements...), tolerance*inAutoCommit) })
}

// tolerance is the part of its usual share that an adapter must reach. The rest allows for the difference between runs.
const tolerance = 0.8

// usualShares returns the lower ends of the figures in docs/operations/performance.md.
func usualShares(a Adapter, d guard.Dialect) (inTransaction, inAutoCommit float64) {
	on := func(postgres, mysql, mariadb float64) float64 {
		return map[guard.Dialect]float64{guard.Postgres: postgres, guard.MySQL: mysql, guard.MariaDB: mariadb}[d]
	}
	switch a.Name {
	case "sqlalchemy", "sqlalchemy-asyncio":
		return on(0.8, 0.7, 0.65), on(0.5, 0.55, 0.5)
	case "django":
		return on(0.8, 0.7, 0.65), on(0.4, 0.35, 0.3)
	case "drizzle", "knex":
		return 0.65, 0.35
	case "database-sql", "spring-jdbc":
		return on(0.7, 0.65, 0.45), on(0.2, 0.15, 0.1)
	}
	return on(0.7, 0.6, 0.6), on(0.2, 0.15, 0.1)
}

func cost(b *testing.B, tools *Tools, server *Server, a Adapter, one step, limit float64) {
	const (
		warmUps      = 4
		rounds       = 31
		transactions = 50 // in each half of a round
		untimed      = 2  // before those: a new scope's ORM object has empty caches, and the pool's has not
	)
	db := server.newDatabase(b, tools, patient)
	r := startRunner(b, tools, a, tools.StartNode(b))
	c := newCallbacks(b)
	work := repeat(transactions, one)
	timed := func(seconds *[]float64) step {
		var began time.Time
		start := c.do(func() { began = time.Now() })
		stop := c.do(func() { *seconds = append(*seconds, time.Since(began).Seconds()) })
		return block(repeat(untimed, one), start, work, stop)
	}
	var without, with []float64
	warmUp := repeat(warmUps, work, fenced(work))

	answer := r.run(b, db.job(1, lease("payroll", warmUp, repeat(rounds, timed(&without), fenced(timed(&with))))), c)

	if len(answer.Errors) > 0 {
		b.Fatal(answer.Errors)
	}
	if got, want := db.number(b, "SELECT count(*) FROM entries"), (warmUps*transactions+rounds*(untimed+transactions))*2*3; got != want {
		b.Fatalf("%d rows were written, want %d", got, want)
	}
	var ratios []float64
	for i := range rounds {
		ratios = append(ratios, without[i]/with[i])
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(ratios), "fenced/unfenced")
	b.ReportMetric(1000*median(without)/transactions, "ms/unfenced")
	b.ReportMetric(1000*median(with)/transactions, "ms/fenced")
	if got := median(ratios); got < limit {
		b.Errorf("fenced transactions reach %.2f of the unfenced throughput (%.2f ms and %.2f ms each), want at least %.2f",
			got, 1000*median(with)/transactions, 1000*median(without)/transactions, limit)
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
