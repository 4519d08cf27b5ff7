package rules

import (
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// Any role may turn standard_conforming_strings off. A backslash in a plain string is then an escape, even in the
// body of a function that was created with the setting on.
func TestPostgresGuardWithoutStandardConformingStrings(t *testing.T) {
	const turnOff = "SET standard_conforming_strings = off;"
	d := guard.Postgres
	store := shop.NewStore(t, d)

	t.Run("a reader may not guard", func(t *testing.T) {
		p := store.Shop(t, "patient")
		reader := must.Get(p.Connect("reader").Conn(p.Ctx))
		defer reader.Close()
		p.Own("CREATE TABLE notes (n int); GRANT INSERT ON notes TO reader")
		p.Want(p.Exec(reader, turnOff), "")

		p.Want(p.Exec(reader, p.Call("@", 999999)), "permission denied")
		p.Want(p.Exec(reader, p.Call("public.@", 999999)), "permission denied")
	})

	t.Run("a table has one watermark", func(t *testing.T) {
		p := store.Shop(t, "patient")
		p.Protect("@", "")
		p.Want(p.Do("@", 20, shop.AddToFirst), "")

		p.Want(p.Exec(p.Begin(turnOff), p.Call("public.@", 10)), "stale_token")
	})

	// PostgreSQL warns of each backslash whose meaning the setting changes, also in the bodies of new functions.
	t.Run("the set-up has no backslash in a plain string", func(t *testing.T) {
		p := store.Shop(t, "hasty")
		script := d.Script(must.Get(d.Schema()), must.Get(outbox.Schema(d)), must.Get(d.ProtectBy(p.Table, "tenant")))
		for _, text := range []string{script, d.Script(must.Get(d.Remove()))} {
			out, err := p.Pipe("keeper", p.Database, turnOff+text)
			if err != nil || strings.Contains(out, "nonstandard use") {
				t.Errorf("%v: %s", err, out)
			}
		}
	})
}
