package display

import (
	"context"
	"fmt"
	"io"
	"log/slog"
)

// FileWarnings returns a logger for the Go client that prints only the client's warnings about auth token files and
// TLS files. It drops all other records, because the subcommands report those problems themselves.
func FileWarnings(w io.Writer) *slog.Logger { return slog.New(fileWarnings{w}) }

// fileWarnings is a slog.Handler that prints the warnings that have an attribute "file".
type fileWarnings struct{ w io.Writer }

func (fileWarnings) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (h fileWarnings) WithAttrs([]slog.Attr) slog.Handler         { return h }
func (h fileWarnings) WithGroup(string) slog.Handler              { return h }

func (h fileWarnings) Handle(_ context.Context, r slog.Record) (err error) {
	attrs := make(map[string]string)
	r.Attrs(func(a slog.Attr) bool { attrs[a.Key] = a.Value.String(); return true })
	detail, aboutFile := attrs["file"]
	if errorText := attrs["error"]; errorText != "" { // the error names the file too, so it replaces the bare path
		detail = errorText
	}
	if aboutFile {
		_, err = fmt.Fprintln(h.w, Printable("fencepost: warning: "+r.Message+": "+detail))
	}
	return err
}
