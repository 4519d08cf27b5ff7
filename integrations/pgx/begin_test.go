package pgx

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testpostgres"
)

// A countingConn counts its writes. pgx makes one for each round trip.
type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(data []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(data)
}

func countingPool(b bench, url string, writes *atomic.Int64) *pgxpool.Pool {
	config := must(pgxpool.ParseConfig(url + "&pool_max_conns=1"))
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	dial := config.ConnConfig.DialFunc
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return countingConn{conn, writes}, nil
	}
	pool := must(pgxpool.NewWithConfig(b.ctx, config))
	b.Cleanup(pool.Close)
	return pool
}

// settingsOf returns the isolation level and access mode of a transaction that has these options.
func settingsOf(b bench, fenced *Pool, options pgx.TxOptions) (settings string, err error) {
	const query = "SELECT current_setting('transaction_isolation') || ', read-only ' || current_setting('transaction_read_only')"
	err = pgx.BeginTxFunc(b.ctx, fenced, options, func(tx pgx.Tx) error { return tx.QueryRow(b.ctx, query).Scan(&settings) })
	return settings, err
}

func TestBegin(t *testing.T) {
	url := testpostgres.Start(t)
	setup := must(pgx.Connect(t.Context(), url))
	defer setup.Close(t.Context())
	must(setup.Exec(t.Context(), must(guard.Postgres.Schema())))

	t.Run("the guard adds no round trip", func(t *testing.T) {
		b := newBench(t, url)
		var writes atomic.Int64
		fenced := must(Bind(b.ctx, countingPool(b, url, &writes), b.lease, "job"))
		b.want(must(fenced.Begin(b.ctx)).Commit(b.ctx), nil) // prepares the statements

		before := writes.Load()
		tx := must(fenced.Begin(b.ctx))
		got := writes.Load() - before

		b.want(tx.Commit(b.ctx), nil)
		if got != 1 {
			t.Errorf("Begin took %d round trips, want 1", got)
		}
	})
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		t.Run("the options apply in the mode "+mode, func(t *testing.T) {
			b := newBench(t, url)
			pool := must(pgxpool.New(b.ctx, fmt.Sprint(url, "&default_query_exec_mode=", mode)))
			defer pool.Close()
			fenced := must(Bind(b.ctx, pool, b.lease, "job"))
			writable := map[pgx.TxOptions]string{
				{}:                           "read committed, read-only off",
				{IsoLevel: pgx.Serializable}: "serializable, read-only off",
				{BeginQuery: "BEGIN; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"}: "repeatable read, read-only off",
			}
			wantSettings := func(options pgx.TxOptions, want string) {
				pool.Reset() // a new connection has to prepare the guard's statement
				if got, err := settingsOf(b, fenced, options); got != want || err != nil {
					t.Errorf("%+v: got %q, want %q: %v", options, got, want, err)
				}
			}
			for options, want := range writable {
				wantSettings(options, want)
			}
			wantSettings(pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}, "repeatable read, read-only on")

			b.replace()
			_, err := fenced.Begin(b.ctx)
			b.want(err, guard.ErrStale)
		})
	}
	t.Run("a failed BEGIN gives its connection back", func(t *testing.T) {
		b := newBench(t, url)
		for _, options := range []pgx.TxOptions{{IsoLevel: "careless"}, {BeginQuery: "BEGIN CARELESSLY"}} {
			if _, err := b.fenced.BeginTx(b.ctx, options); err == nil || errors.Is(err, guard.ErrSetup) {
				t.Errorf("%+v: got %v, want a syntax error", options, err)
			}
		}
		b.want(writes["Exec"](b.ctx, b.fenced), nil)
		b.wantRows(1)
	})
	t.Run("a session that a successor ends in the guard is reported as stale", func(t *testing.T) {
		b := newBench(t, url)
		successor := must(b.admin.Begin(b.ctx))
		defer successor.Rollback(b.ctx)
		must(successor.Exec(b.ctx, "SET LOCAL idle_in_transaction_session_timeout = '1h'; SELECT fencepost_guard('job', 'payroll', 11)"))
		failure := make(chan error, 1)
		go func() {
			_, err := b.fenced.Begin(b.ctx)
			failure <- err
		}()

		poll.Eventually(t, "the guard waits, and its session is ended", func() bool {
			const end = "SELECT pg_terminate_backend(pid, 100000) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
			return must(b.admin.Exec(b.ctx, end)).RowsAffected() > 0
		})
		b.want(successor.Commit(b.ctx), nil)

		b.want(<-failure, guard.ErrStale)
	})
	t.Run("a cancelled call begins nothing", func(t *testing.T) {
		b := newBench(t, url)
		cancelled, cancel := context.WithCancel(b.ctx)
		cancel()
		_, err := b.fenced.Begin(cancelled)
		b.want(err, context.Canceled)
		b.want(b.lease.Err(), nil)
		b.wantRows(0)
	})
}
