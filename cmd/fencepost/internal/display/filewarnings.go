package display

import (
	"context"
	"fmt"
	"io"
	"log/slog"
)

// FileWarnings is a log for the client that prints only its warnings about token and TLS files.
// The commands report everything else themselves.
func FileWarnings(w io.Writer) *slog.Logger { return slog.New(fileWarnings{w}) }

type fileWarnings struct{ w io.Writer }

func (fileWarnings) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (h fileWarnings) WithAttrs([]slog.Attr) slog.Handler         { return h }
func (h fileWarnings) WithGroup(string) slog.Handler              { return h }

func (h fileWarnings) Handle(_ context.Context, r slog.Record) (err error) {
	attrs := make(map[string]string)
	r.Attrs(func(a slog.Attr) bool { attrs[a.Key] = a.Value.String(); return true })
	detail, ok := attrs["file"]
	if why := attrs["error"]; why != "" { // it names the file, too
		detail = why
	}
	if ok {
		_, err = fmt.Fprintln(h.w, Printable("fencepost: warning: "+r.Message+": "+detail))
	}
	return err
}
