// Package defaultlog provides the logger of a client for which the application has set none.
package defaultlog

import (
	"context"
	"log/slog"
)

// New returns a logger that passes warnings and errors to slog's default logger. It calls slog.Default for each record,
// because a program may set the default logger after it has created its client.
func New() *slog.Logger { return slog.New(handler{}) }

type handler struct{}

func (handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && slog.Default().Enabled(ctx, level)
}

func (handler) Handle(ctx context.Context, r slog.Record) error {
	return slog.Default().Handler().Handle(ctx, r)
}

func (handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return slog.Default().Handler().WithAttrs(attrs)
}

func (handler) WithGroup(name string) slog.Handler { return slog.Default().Handler().WithGroup(name) }
