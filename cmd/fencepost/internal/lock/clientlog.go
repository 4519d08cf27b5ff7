//go:build unix

package lock

import (
	"context"
	"io"
	"log/slog"
	"time"

	"fencepost/cmd/fencepost/internal/display"
)

// clientLog prints the client's warnings about files, and about outages during the wait.
// A lock reports everything else itself.
type clientLog struct {
	slog.Handler // for files
	w            io.Writer
	began        time.Time
}

func newClientLog(w io.Writer) *slog.Logger {
	return slog.New(clientLog{display.FileWarnings(w).Handler(), w, time.Now()})
}

func (h clientLog) Handle(ctx context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		// TellWaiting names an outage that is there from the start.
		if a.Key == "cause" && time.Since(h.began) > 3*tellAfter {
			say(h.w, "warning: %s: %s", r.Message, display.Printable(a.Value.String()))
		}
		return true
	})
	return h.Handler.Handle(ctx, r)
}
