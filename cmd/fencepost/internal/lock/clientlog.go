//go:build unix

package lock

import (
	"context"
	"io"
	"log/slog"
	"time"

	"fencepost/cmd/fencepost/internal/display"
)

// clientLog is the log handler that lock gives to the Go client. It prints three kinds of the client's warnings:
//   - a problem with an auth token file or a TLS file;
//   - an outage, in which no node is usable;
//   - a 404 from a proxy that has lost its route to the cluster.
//
// It drops all other log records, because lock reports those events itself.
type clientLog struct {
	slog.Handler // prints the warnings about files
	w            io.Writer
	began        time.Time // when the handler was created
}

func newClientLog(w io.Writer) *slog.Logger {
	return slog.New(clientLog{display.FileWarnings(w).Handler(), w, time.Now()})
}

// Handle prints the warnings about outages and 404s, which are the log records with the attribute "cause". Then it
// passes every record on to h.Handler.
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
