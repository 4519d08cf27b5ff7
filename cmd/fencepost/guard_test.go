package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGuardSQL(t *testing.T) {
	t.Parallel()
	const failing = "\\set ON_ERROR_STOP on\nfencepost_guard_sql_failed;\n"
	for _, tt := range []struct {
		args         string
		code         int
		begins, part string
	}{
		{"--dialect postgres --protect west.orders:tenant", 0, "BEGIN;", `('protect', '"west"."orders"', 'tenant')`},
		{"--dialect postgres --plain --takeover-timeout 1m", 0, "-- Refuses", "60s"},
		{"--dialect mysql --protect orders:tenant", 0, "-- Refuses", "CONCAT('orders/', NEW.`tenant`)"},
		{"--dialect postgres --unprotect west.orders", 0, "BEGIN;", `('unprotect', '"west"."orders"', NULL)`},
		{"--dialect postgres --remove", 0, "BEGIN;", "DROP VIEW fencepost.status"},
		{"--dialect postgres --remove --unprotect orders", 0, "BEGIN;", `('unprotect', '"orders"', NULL)`},
		{"--dialect sqlite --remove --plain", 0, "-- Removes", "DROP VIEW"},
		// A pipeline's exit code is that of the database's command line, so that has to fail too.
		{"--dialect postgres --protect a-b", 2, failing, ""},
		{"--dialect postgres --protect orders:", 2, failing, ""},
		{"--dialect postgres --protect=", 2, failing, ""},
		{"--dialect postgres --protcet orders", 2, failing, ""},
		{"--dialect postgres --protect orders items", 2, failing, ""},
		{"--dialect postgres --takeover-timeout 0s", 2, failing, ""},
		{"--dialect mysql --protect other.orders", 2, failing, ""},
		{"--dialect sqlite --protect orders", 2, failing, ""},
		{"--dialect postgres --unprotect=", 2, failing, ""},
		{"--dialect postgres --unprotect orders:tenant", 2, failing, ""},
		{"--dialect postgres --remove --protect orders", 2, failing, ""},
		{"--dialect postgres --remove --outbox", 2, failing, ""},
		{"--dialect postgres --remove orders", 2, failing, ""},
		{"--dialect sqlite --unprotect orders", 2, failing, ""},
		{"--dialect oracle --remove", 2, failing, ""},
		{"--dialect oracle", 2, failing, ""},
	} {
		out, err := os.Create(filepath.Join(t.TempDir(), "out"))
		if err != nil {
			t.Fatal(err)
		}
		code := run(t.Context(), strings.Fields("guard sql "+tt.args), nil, out, io.Discard)
		out.Close()
		text, err := os.ReadFile(out.Name())
		if err != nil || code != tt.code || !strings.HasPrefix(string(text), tt.begins) || !strings.Contains(string(text), tt.part) {
			t.Errorf("%s: exit %d, %v, output %.100q; want %d, and %q ... %q", tt.args, code, err, text, tt.code, tt.begins, tt.part)
		}
	}
}
