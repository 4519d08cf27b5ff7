package outbox_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/testkit/poll"
)

// addWith adds a command. It retries, because connecting can time out on a busy machine.
func (o outboxTest) addWith(resource string, token uint64) {
	o.Helper()
	t := guard.Token{Lease: outboxWorker.Lease, Number: token}
	poll.Succeeds(o, func() error {
		return o.box.DB.Do(o.ctx, resource, t, func(tx *sql.Tx) error { return o.box.Add(o.ctx, tx, resource, t, nil) })
	})
}

func (o outboxTest) exec(format string, args ...any) {
	o.Helper()
	_, err := o.box.DB.SQL.ExecContext(o.ctx, fmt.Sprintf(format, args...))
	o.must(err)
}

func (o outboxTest) watermarks() string {
	if o.s.Dialect == guard.Postgres {
		return "fencepost.watermarks"
	}
	return "fencepost_watermarks"
}

func (o outboxTest) lower(resource string, token uint64) {
	o.Helper()
	o.exec("UPDATE %s SET token = %d WHERE resource = '%s'", o.watermarks(), token, resource)
}

// start runs a dispatcher until stop is called, which returns Run's error.
func (o outboxTest) start(d outbox.Dispatcher) (stop func() error) {
	ctx, cancel := context.WithCancel(o.ctx)
	ended := make(chan error, 1)
	go func() { ended <- o.run(ctx, d) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	o.Cleanup(func() { stop() })
	return stop
}

// run runs a dispatcher, and again if it could not connect.
func (o outboxTest) run(ctx context.Context, d outbox.Dispatcher) (err error) {
	d.Poll = cmp.Or(d.Poll, 10*time.Millisecond)
	d.Logger = cmp.Or(d.Logger, slog.New(slog.DiscardHandler))
	for range 5 {
		err = d.Run(ctx, outboxDispatcher)
		if ctx.Err() != nil || !strings.HasPrefix(err.Error(), "guard ") {
			break
		}
	}
	return err
}

// awaitRows waits until so many commands meet a condition.
func (o outboxTest) awaitRows(want int, condition string) {
	o.Helper()
	poll.Eventually(o, fmt.Sprintf("%d commands have %s", want, condition), func() bool {
		return o.s.Count(o.ctx, o.box.DB.SQL, "SELECT count(*) FROM fencepost_outbox WHERE "+condition) == want
	})
}

// wantSent runs a dispatcher until each command is sent or blocked, and compares the tokens that were sent.
func (o outboxTest) wantSent(want ...uint64) {
	o.Helper()
	var got []uint64
	stop := o.start(outbox.Dispatcher{Outbox: o.box, Send: func(_ context.Context, c outbox.Command) error {
		got = append(got, c.Token.Number)
		return nil
	}})
	o.awaitRows(0, "NOT EXISTS (SELECT 1 FROM fencepost_outbox WHERE problem LIKE '%without the guard%')")
	stop()
	if !slices.Equal(got, want) {
		o.Fatalf("tokens %v were sent, want %v", got, want)
	}
}

func (o outboxTest) loweredWatermark() {
	o.reset()
	o.addWith("lowered", 1000)
	o.wantSent(1000)
	o.lower("lowered", 20)
	o.addWith("lowered", 20)
	o.wantSent(20)

	// The mistaken command still waits, and the tokens pass the mistaken one before a dispatcher runs.
	o.addWith("lowered", 1000)
	o.exec("DELETE FROM %s WHERE resource = 'lowered'", o.watermarks())
	o.addWith("lowered", 21)
	o.addWith("lowered", 1001)
	o.wantSent(1000, 21, 1001)
}

// 0.1.0 and 0.2.0 write keys without a checksum.
func (o outboxTest) loweredForOlderPrograms() {
	o.reset()
	add := func(token uint64) {
		o.addWith("older", token)
		o.exec("UPDATE fencepost_outbox SET id = '%s'", rand.Text())
	}
	add(1000)
	o.wantSent(1000)
	o.lower("older", 20)
	add(20)
	o.wantSent(20)

	// Once the watermark has passed the mistaken token, the row looks like one that bypassed the guard.
	o.lower("older", 10)
	add(10)
	add(30)
	o.wantSent()
	o.awaitRows(1, "problem LIKE '%row in fencepost_outbox_sent%'")
	o.exec("DELETE FROM fencepost_outbox_sent WHERE resource = 'older'")
	o.exec("UPDATE fencepost_outbox SET problem = ''")
	o.wantSent(10, 30)
}

func (o outboxTest) loweredAtTheReceiver() {
	o.reset()
	file := filepath.Join(o.TempDir(), "received")
	o.addWith("checked", 1000)
	o.lower("checked", 20)
	o.addWith("checked", 20)
	o.start(outbox.Dispatcher{Outbox: o.box, Send: func(ctx context.Context, c outbox.Command) error {
		return guard.WriteFile(ctx, file, nil, 0o600, c.Token)
	}})
	o.awaitRows(1, "token = 20 AND problem LIKE '%token 1000 of lease worker was accepted before%'")
	o.must(os.Remove(file + ".fence"))
	o.awaitRows(0, "true")
}
