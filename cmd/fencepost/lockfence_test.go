package main

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// scripts/tests/databases/fence has the tests that need a database.
func TestWrongFenceFlagsAreRefusedWithoutThePassword(t *testing.T) {
	t.Setenv("PGHOST", t.TempDir())
	const withURL = "--fence orders --fence-url "
	for flags, want := range map[string]string{
		"--fence=":                                          "name a table",
		"--fence-login --slots 2":                           "--take 2",
		"--fence-login --fence=":                            "name a table",
		"--fence orders,":                                   "takes a table",
		"--fence orders:tenant":                             "table/value",
		"--fence orders/":                                   "no value",
		"--fence orders --slots 2":                          "--take 2",
		"--fence orders --fence-url=":                       "name the database",
		"--fence-url postgres:///shop":                      "needs --fence",
		"--fence postgres://u:hush@/db":                     "takes a table",
		withURL + "postgres://u:hush%zz@/db":                "percent-encode",
		withURL + "postgres://localhost:1/hush@/db":         "percent-encode",
		withURL + "postgres://u:a@hush@/db":                 "percent-encode",
		withURL + "postgres://localhost:1?hush=@/db":        "percent-encode",
		withURL + "postgresql+asyncpg://u:hush@/db?ssl=off": "postgresql://",
		withURL + "u:hush@/db?sslmode=disable":              "postgresql://",
		withURL + "password='hush":                          "postgresql://",
		withURL + "dbname=e;password=hush":                  "postgresql://",
		withURL + "postgres:///e&password=hush":             "postgresql://",
	} {
		args := strings.Fields("lock job --endpoints " + testtools.DeadURL(t) + " " + flags + " -- true")
		code, _, stderr := command(t, "", args...)
		if code != exitUsage || !strings.Contains(stderr, want) || strings.Contains(stderr, "hush") {
			t.Errorf("%s: got exit code %d and %q, want %d and %q", flags, code, stderr, exitUsage, want)
		}
	}
}

func TestWrongLoginsAreRefusedWithoutSQL(t *testing.T) {
	for flags, want := range map[string]string{
		"postgres --protect-login=":                             "LOGIN=LEASE",
		"postgres --protect-login jobs":                         "LOGIN=LEASE",
		"postgres --protect-login jobs=":                        "the lease's name",
		"postgres --protect-login =payroll":                     "the login's name",
		"postgres --unprotect-login=":                           "empty",
		"postgres --unprotect-login " + strings.Repeat("x", 64): "63",
		"mysql --protect-login jobs=payroll":                    "only PostgreSQL",
	} {
		code, stdout, stderr := command(t, "", strings.Fields("guard sql --dialect "+flags)...)
		if code != exitUsage || stdout != "" || !strings.Contains(stderr, want) {
			t.Errorf("%s: got exit code %d, %q and %q, want %d and only %q", flags, code, stdout, stderr, exitUsage, want)
		}
	}
}
