package rules

import (
	"syscall"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/shop"
)

func walWriter(p *shop.Shop) (pid int) {
	db := p.Connect("postgres")
	poll.Eventually(p.T, "the WAL writer is idle", func() bool {
		return db.QueryRowContext(p.Ctx, "SELECT pid FROM pg_stat_activity WHERE wait_event ILIKE 'WalWriterMain'").Scan(&pid) == nil
	})
	return pid
}

// crash kills the WAL writer. The server then ends all its processes, and recovers from what the log's files have.
func crash(p *shop.Shop) {
	killed := walWriter(p)
	p.Want(syscall.Kill(killed, syscall.SIGKILL), "")
	poll.Eventually(p.T, "the server has recovered", func() bool { return walWriter(p) != killed })
	p.DB.SQL = p.Connect(p.Level)
	if p.Number(p.DB.SQL, "SELECT count(*) FROM fencepost.sessions") != 0 {
		p.T.Fatal("the unlogged table has rows, so there was no crash")
	}
}

func TestCrashOfPostgres(t *testing.T) {
	t.Parallel()
	s := shop.NewStore(t, guard.Postgres)
	s.Kill()
	s.Command = append(s.Command, "-c", "max_prepared_transactions=2", "-c", "wal_writer_delay=10s", "-c", "autovacuum=off")
	s.Run()

	t.Run("an asynchronous commit keeps its watermark", func(t *testing.T) {
		p := s.Shop(t, "patient")
		p.Want(p.Do("@", 1), "")
		c := p.Begin("SET synchronous_commit = off", p.Call("@", 2), "COMMIT", "BEGIN", p.Call("@", 2))
		if p.Number(c, "SELECT (current_setting('synchronous_commit') = 'off')::int") != 1 {
			t.Error("the holder's later transactions are synchronous, too")
		}

		crash(p)

		p.Want(p.Do("@", 1), "is stale")
	})

	t.Run("a prepared transaction still holds up the successor", func(t *testing.T) {
		p := s.Shop(t, "patient")
		p.DB.Concurrent = true // a repeated call locks only its row of fencepost.sessions
		p.Begin(p.Call("@", 1), "COMMIT", "BEGIN", p.Call("@", 1), shop.AddToFirst, "PREPARE TRANSACTION 'late'")

		crash(p)

		for level, want := range map[string]string{"read_committed": "55P03", "repeatable_read": "40001"} {
			p.Want(p.Exec(p.Connect(level), "SET lock_timeout = 200; "+p.Call("@", 2)), want)
		}
		p.Want(p.Exec(p.DB.SQL, p.Call("other", 1), p.Call("other", 2), "COMMIT PREPARED 'late'"), "")
		p.Want(p.Do("@", 2), "")
		p.WantSum(1)
	})
}
