//go:build unix

package lock

import (
	"context"
	"io"
	"log/slog"
	"time"

	"fencepost/cmd/fencepost/internal/display"
)

// clientLog prints the client's warnings about files, lost routes, and outages during the wait.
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
	attrs := make(map[string]string)
	for a := range r.Attrs {
		attrs[a.Key] = a.Value.String()
	}
	// Skip an outage in the first three seconds (reportWaitAfter is one second), because lock's message about its wait
	// for the lease already reports that outage. Always print a 404: the client logs it only if it has reached the
	// cluster before.
	worthPrinting := time.Since(h.began) > 3*reportWaitAfter || attrs["status"] == "404"
	if attrs["cause"] != "" && worthPrinting {
		say(h.w, "warning: %s: %s", r.Message, display.Printable(attrs["cause"]))
	}
	return h.Handler.Handle(ctx, r)
}
