package compat

import (
	"fmt"
	"regexp"
	"slices"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// publicName matches the routines, tables and views that the guides name, or that released programs use.
// The others are internal, and may change.
var publicName = regexp.MustCompile(`^(public\.)?fencepost[._](guard\w*|reenter|resolve|protect|unprotect|takeover_timeout|authorize|family|former_holders|maintains|root|` +
	`watermarks|status|tables|names|inherited|aliases|maintainers|outbox\w*)[ (]`)

const innodbCatalog = `
	SELECT concat(table_name, ' has ', column_name, ' ', column_type) FROM information_schema.columns WHERE table_schema = database()
	UNION ALL
	SELECT concat(specific_name, '(', group_concat(parameter_mode, ' ', dtd_identifier ORDER BY ordinal_position), ')')
	FROM information_schema.parameters WHERE specific_schema = database() GROUP BY specific_name`

// catalogQueries return a row for each column and each routine.
var catalogQueries = map[guard.Dialect]string{
	guard.Postgres: `
		SELECT format('%s.%s has %s %s', table_schema, table_name, column_name, data_type) FROM information_schema.columns
		UNION ALL
		SELECT format('%s.%s(%s) returns %s', pronamespace::regnamespace, proname, pg_get_function_arguments(oid), pg_get_function_result(oid)) FROM pg_proc`,
	guard.MariaDB: innodbCatalog,
	guard.MySQL:   innodbCatalog,
	guard.SQLite:  `SELECT t.name || ' has ' || c.name || ' ' || c.type FROM sqlite_schema t, pragma_table_info(t.name) c`,
}

var releasedProcedures = []string{"CALL fencepost_guard(%s)", "CALL fencepost_guard_concurrent(%s)", "CALL fencepost_guard_nested(%s)"}

// releasedCalls are the ways in which the guides and the adapters of the releases call the guard.
var releasedCalls = map[guard.Dialect][]string{
	guard.Postgres: {
		"SELECT fencepost_guard(%s)",
		"SELECT fencepost_guard_concurrent(%s)",
		"SELECT fencepost.guard(%s)",
		"SELECT fencepost.guard(%s, true)",
		"SELECT fencepost.guard_fresh(%s)",
		"SELECT CASE WHEN NOT fencepost.reenter(%s, current_user, pg_catalog.current_schemas(false)) THEN fencepost.guard(%[1]s, true) END",
	},
	guard.MariaDB: releasedProcedures,
	guard.MySQL:   releasedProcedures,
	guard.SQLite:  {"INSERT INTO fencepost_guard VALUES (%s)"},
}

// publicSQL returns the public columns and routines in the shop's database, with their types.
func publicSQL(p *shop.Shop) (found []string) {
	p.T.Helper()
	rows, err := p.Connect("keeper").QueryContext(p.Ctx, catalogQueries[p.Dialect])
	p.Want(err, "")
	defer rows.Close()
	for rows.Next() {
		var line string
		p.Want(rows.Scan(&line), "")
		if publicName.MatchString(line) {
			found = append(found, line)
		}
	}
	p.Want(rows.Err(), "")
	if len(found) == 0 {
		p.T.Fatal("the catalog shows nothing of the guard")
	}
	return found
}

// wantPublicSQL checks that the database has all that a release offered, and that the released calls still fence.
func wantPublicSQL(p *shop.Shop, offered []string) {
	now := publicSQL(p)
	for _, line := range offered {
		if !slices.Contains(now, line) {
			p.T.Errorf("gone or changed in the database %q: %s", p.Database, line)
		}
	}

	p.Protect("@", "")
	owner := p.Connect("keeper")
	guarded := func(call, lease string, token int) error {
		tx := must.Get(owner.BeginTx(p.Ctx, nil))
		defer tx.Rollback()
		if err := p.Exec(tx, fmt.Sprintf(call, fmt.Sprintf("'@', '%s', %d", lease, token)), shop.AddToFirst); err != nil {
			return err
		}
		return tx.Commit()
	}
	for i, call := range releasedCalls[p.Dialect] {
		token := 10 + i
		p.Want(guarded(call, "payroll", token), "")
		p.Want(guarded(call, "payroll", token), "") // an accepted token takes a shorter path
		wantRefusal(p, guarded(call, "payroll", token-1), "stale_token", "LF001")
		wantRefusal(p, guarded(call, "other", token+1), "wrong_lease", "LF002")
	}
	if p.Dialect != guard.SQLite {
		wantRefusal(p, p.Exec(owner, shop.AddToFirst), "token_required", "LF003")
	}
}

// wantRefusal checks what adapters recognize a refusal by.
func wantRefusal(p *shop.Shop, err error, reason, sqlState string) {
	p.T.Helper()
	p.Want(err, reason)
	if p.Dialect != guard.SQLite {
		p.Want(err, sqlState)
	}
}
