package rules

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
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// wantAccepted checks that an older token is refused, and that the error names the watermark.
func wantAccepted(p *shop.Shop, resource string, token uint64) {
	p.T.Helper()
	err := p.Do(resource, token-1)
	if refused, ok := errors.AsType[*guard.RefusedError](err); !ok || refused.Accepted != shop.Payroll(token) {
		p.T.Fatalf("%s: got %v, want a refusal that names token %d", resource, err, token)
	}
}

// The Go packages find the watermark by a table's new name.
func secondNameInGo(p *shop.Shop) {
	p.DB.SQL = p.Connect("keeper")
	p.SetUp(must.Get(p.Dialect.Schema()) + must.Get(outbox.Schema(p.Dialect)))
	p.Protect("@", "tenant")
	p.Own("RENAME TABLE @ TO new@")
	p.Protect("new@", "tenant")
	box := outbox.Outbox{DB: p.DB}
	resource := p.SQL("new@/1")
	p.Want(p.DB.Do(p.Ctx, resource, shop.Payroll(20), func(tx *sql.Tx) error { return box.Add(p.Ctx, tx, resource, shop.Payroll(20), nil) }), "")

	wantAccepted(p, "new@/1", 20)

	// A watermark that is not found would pass for a deleted one, which excuses an older token.
	p.Own("INSERT INTO fencepost_outbox (resource, sequence, id, lease, token, body, attempts, problem) VALUES ('new@/1', 2, 'bypassed', 'payroll', 19, '', 0, '')")
	ctx, stop := context.WithCancel(p.Ctx)
	dispatcher := outbox.Dispatcher{Outbox: box, Logger: slog.New(slog.DiscardHandler), Send: func(context.Context, outbox.Command) error { return nil }}
	wait := background(func() { dispatcher.Run(ctx, guard.Token{Lease: "dispatcher", Number: 1}) })
	defer wait()
	defer stop()
	poll.Eventually(p.T, "each command is sent or blocked", func() bool {
		return p.Number(p.DB.SQL, "SELECT count(*) FROM fencepost_outbox WHERE problem NOT LIKE '%without the guard%'") == 0
	})
	if p.Number(p.DB.SQL, "SELECT count(*) FROM fencepost_outbox") != 1 {
		p.T.Error("the command that bypassed the guard was sent")
	}
}

// With lower_case_table_names, as on Windows and macOS, each spelling of a table's name is one resource.
// MySQL takes that setting only when its data directory is made, which is slow.
func TestTableNamesWithoutCase(t *testing.T) {
	t.Parallel()
	s := shop.NewStore(t, guard.MariaDB)
	s.Kill()
	s.Command = append(s.Command, "--lower-case-table-names=1", "--idle-transaction-timeout=0", "--log-bin-trust-function-creators")
	s.Run()
	p := s.Shop(t, "patient")
	p.DB.SQL = p.Connect("keeper")
	upper := strings.ToUpper(p.Table)
	p.Want(p.Do(upper, 20), "")
	p.Want(p.Do("@", 7), "")

	for range 2 {
		p.Protect(upper, "")
	}

	for i, name := range []string{"@", upper, "O" + p.Table[1:]} {
		wantAccepted(p, name, uint64(20+i))
		wantFenced(p, name, uint64(21+i), shop.AddToFirst)
	}
	p.WantStatus("@ @ - on payroll 23")
	p.SetUp(must.Get(p.Dialect.Unprotect(upper)))
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "")
	wantAccepted(p, upper, 23)
}
