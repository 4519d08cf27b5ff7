package pgx

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"fencepost/guard"
	"fencepost/scripts/testkit/testpostgres"
)

// batchErrors sends the batches whose outcome depends on the query mode, and tells which steps have failed.
func batchErrors(b bench, q querier) string {
	results := q.SendBatch(b.ctx, batchOf("SELECT 'no number'", "INSERT INTO entries VALUES (1)"))
	scanErr := results.QueryRow().Scan(new(int))
	_, insertErr := results.Exec()
	closeErr := results.Close()

	results = q.SendBatch(b.ctx, batchOf("SELECT 1; SELECT 2"))
	_, firstErr := results.Exec()
	_, secondErr := results.Exec()
	severalErr := results.Close()
	return fmt.Sprintf("scan %t, insert %t, close %t; two statements in one text: first %t, second %t, close %t",
		scanErr != nil, insertErr != nil, closeErr != nil, firstErr != nil, secondErr != nil, severalErr != nil)
}

func TestABatchFollowsTheQueryModeOfItsConnection(t *testing.T) {
	url := testpostgres.Start(t)
	setup := must(pgx.Connect(t.Context(), url))
	defer setup.Close(t.Context())
	must(setup.Exec(t.Context(), must(guard.Postgres.Schema())))

	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			b := newBench(t, url)
			withMode := url + "&default_query_exec_mode=" + mode
			pools := map[string]*pgxpool.Pool{
				"New":  must(pgxpool.New(b.ctx, withMode)),
				"New2": must(pgxpool.New2(b.ctx, withMode, pgxpool.Options{})),
			}
			for constructor, pool := range pools {
				defer pool.Close()
				fenced := must(Bind(b.ctx, pool, b.lease, "job"))
				defer fenced.Close()
				if got, want := batchErrors(b, fenced), batchErrors(b, pool); got != want {
					t.Errorf("%s: failures:\n got %s\nwant %s", constructor, got, want)
				}
			}
		})
	}
}
