//go:build !only

package databases

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/testkit/poll"
)

// wantAccepted checks that an older token is refused, and that the error names the watermark.
func (p *shop) wantAccepted(resource string, token uint64) {
	p.t.Helper()
	err := p.do(resource, token-1)
	if refused, ok := errors.AsType[*guard.RefusedError](err); !ok || refused.Accepted != payroll(token) {
		p.t.Fatalf("%s: got %v, want a refusal that names token %d", resource, err, token)
	}
}

// The Go packages find the watermark by a table's new name.
func secondNameInGo(p *shop) {
	p.db.SQL = p.connect("keeper")
	p.setUp(must(p.dialect.Schema()) + must(outbox.Schema(p.dialect)))
	p.protect("@", "tenant")
	p.own("RENAME TABLE @ TO new@")
	p.protect("new@", "tenant")
	box := outbox.Outbox{DB: p.db}
	resource := p.sql("new@/1")
	p.want(p.db.Do(p.ctx, resource, payroll(20), func(tx *sql.Tx) error { return box.Add(p.ctx, tx, resource, payroll(20), nil) }), "")

	p.wantAccepted("new@/1", 20)

	// A watermark that is not found would pass for a deleted one, which excuses an older token.
	p.own("INSERT INTO fencepost_outbox (resource, sequence, id, lease, token, body, attempts, problem) VALUES ('new@/1', 2, 'bypassed', 'payroll', 19, '', 0, '')")
	ctx, stop := context.WithCancel(p.ctx)
	dispatcher := outbox.Dispatcher{Outbox: box, Logger: slog.New(slog.DiscardHandler), Send: func(context.Context, outbox.Command) error { return nil }}
	wait := background(func() { dispatcher.Run(ctx, outboxDispatcher) })
	defer wait()
	defer stop()
	poll.Eventually(p.t, "each command is sent or blocked", func() bool {
		return p.number(p.db.SQL, "SELECT count(*) FROM fencepost_outbox WHERE problem NOT LIKE '%without the guard%'") == 0
	})
	if p.number(p.db.SQL, "SELECT count(*) FROM fencepost_outbox") != 1 {
		p.t.Error("the command that bypassed the guard was sent")
	}
}

// With lower_case_table_names, as on Windows and macOS, each spelling of a table's name is one resource.
// MySQL takes that setting only when its data directory is made, which is slow.
func TestTableNamesWithoutCase(t *testing.T) {
	t.Parallel()
	s := newStore(t, guard.MariaDB)
	s.kill()
	s.start = append(s.start, "--lower-case-table-names=1", "--idle-transaction-timeout=0", "--log-bin-trust-function-creators")
	s.run()
	p := s.shop(t, "patient")
	p.db.SQL = p.connect("keeper")
	upper := strings.ToUpper(p.table)
	p.want(p.do(upper, 20), "")
	p.want(p.do("@", 7), "")

	for range 2 {
		p.protect(upper, "")
	}

	for i, name := range []string{"@", upper, "O" + p.table[1:]} {
		p.wantAccepted(name, uint64(20+i))
		p.wantFenced(name, uint64(21+i), addToFirst)
	}
	p.wantStatus("@ @ - on payroll 23")
	p.setUp(must(p.dialect.Unprotect(upper)))
	p.want(p.exec(p.db.SQL, addToFirst), "")
	p.wantAccepted(upper, 23)
}
