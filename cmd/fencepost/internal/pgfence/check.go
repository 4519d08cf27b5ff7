package pgfence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/guard"
)

// This file checks that the tables named with --fence are really protected, and that the job's login can't bypass
// their triggers. Each error says how to repair the set-up.
//
// queryRow returns a query's first row as a map from column name to text, in which NULL is "" and true is "t".

// A resource is an argument of --fence. It is a whole table, such as orders, or the rows that have one value in the
// column by which the table is protected, such as orders/7.
type resource struct {
	name, table string // name is the whole argument, and table the part before the slash
	hasValue    bool   // whether name has the form table/value
}

func parseResource(name string) (resource, error) {
	table, value, hasValue := strings.Cut(name, "/")
	if _, err := guard.Postgres.Protect(table); err != nil { // called only to validate the table's name
		return resource{}, fmt.Errorf("--fence takes a table, or table/value: %w", err)
	}
	if hasValue && value == "" {
		return resource{}, fmt.Errorf("--fence %s has no value after the slash", name)
	}
	return resource{name: name, table: table, hasValue: hasValue}, nil
}

// quotedTable returns the table's name quoted for SQL: "table" or "schema"."table".
func (r resource) quotedTable() string { return `"` + strings.Replace(r.table, ".", `"."`, 1) + `"` }

// check fails unless each requested fence works. If the login is fenced, the database must refuse connections without
// the current token. For each resource, it must refuse writes without that token.
func (f *Fence) check(ctx context.Context, conn *pgconn.PgConn) error {
	if f.fencesLogin {
		if err := f.checkLogin(ctx, conn); err != nil || len(f.resources) == 0 {
			return err
		}
	}
	for _, r := range f.resources {
		if err := f.checkTable(ctx, conn, r); err != nil {
			return err
		}
	}
	return f.checkSession(ctx, conn)
}

// catalogQuery looks up table $1, its trigger, and the column by which it is protected, if any. That column is the
// trigger's second argument. The query works with every version of the SQL guard, and without one.
//
// The result's column "current" says whether the guard is new enough for --fence. It is if the trigger function
// fencepost.guarded calls fencepost.fence_row. Testing whether fence_row exists would not do: running an older set-up
// replaces the trigger function, but leaves newer functions in place.
const catalogQuery = `
	SELECT current_database() AS database, quote_ident(current_user) AS role, to_regclass($1) AS relation,
		(SELECT strpos(prosrc, 'fencepost.fence_row') > 0 FROM pg_proc WHERE oid = to_regproc('fencepost.guarded')) AS current,
		t.oid AS trigger, split_part(encode(t.tgargs, 'escape'), E'\\000', 2) AS by_column
	FROM (SELECT) one LEFT JOIN pg_trigger t ON t.tgrelid = to_regclass($1) AND t.tgname IN ('fencepost_guarded', 'fencepost_guarded_row')`

// triggersQuery reports whether the protection of table $1 is intact. fencepost.family lists the protected table and
// all its partitions. Each of them must have all three of our triggers, and each trigger must:
//   - be enabled, which is 'O' or 'A' in tgenabled;
//   - have the right resource as its first argument: the one that fencepost.resolve finds for the name $2. In tgargs,
//     each argument ends with a zero byte.
const triggersQuery = `
	SELECT bool_and(3 = (
		SELECT count(*) FROM pg_trigger WHERE tgrelid = member AND tgenabled IN ('O', 'A')
			AND tgname IN ('fencepost_fence', 'fencepost_guarded', 'fencepost_guarded_row')
			AND position(convert_to(resource, getdatabaseencoding()) || decode('00', 'hex') IN tgargs) = 1)) AS intact
	FROM fencepost.family(fencepost.root(to_regclass($1))) member, fencepost.resolve($2, current_schemas(false)) resource`

// checkTable fails unless the resource's table is protected in the way that its name implies, and this role may call
// the SQL guard for it.
func (f *Fence) checkTable(ctx context.Context, conn *pgconn.PgConn, r resource) error {
	table, err := queryRow(ctx, conn, f.timeout, catalogQuery, r.quotedTable())
	if err != nil {
		return fmt.Errorf("looking for table %s: %w", r.table, err)
	}
	column := table["by_column"]
	setUp := "As the owner of the table and the guard, run: " + setUpCommand(r, column, psqlCommand(conn, table["database"]))
	switch {
	case table["relation"] == "":
		return fmt.Errorf("database %s has no table %s on the search_path. Check PGDATABASE, or write schema.table", table["database"], r.table)
	case table["trigger"] == "":
		return fmt.Errorf("table %s is not protected. Once it is, it refuses all writers without a token: see docs/guide/fence.md. %s", r.table, setUp)
	case r.hasValue && column == "":
		return fmt.Errorf("table %s is protected as a whole: write --fence %[1]s", r.table)
	case !r.hasValue && column != "":
		return fmt.Errorf("table %s is protected by column %s: name each value, as in --fence %[1]s/7", r.table, column)
	case table["current"] != "t":
		return fmt.Errorf("the guard's SQL is too old for --fence. %s", setUp)
	}
	triggers, err := queryRow(ctx, conn, f.timeout, triggersQuery, r.quotedTable(), r.table)
	if err != nil {
		return fmt.Errorf("checking the triggers of table %s: %w", r.table, err)
	}
	if triggers["intact"] != "t" {
		return fmt.Errorf("a trigger of table %s or of a partition is missing, disabled or too old. %s", r.table, setUp)
	}
	// fencepost.authorize fails if the role may not write the resource's table. The SQL guard makes the same check.
	_, err = queryRow(ctx, conn, f.timeout, "SELECT fencepost.authorize(current_user, fencepost.resolve($1, current_schemas(false)))", r.name)
	if sqlState(err) == insufficientPrivilege {
		return fmt.Errorf("%w. Run: GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s%s", err, table["relation"], table["role"], adviceSuffix(err))
	}
	return err
}

// setUpCommand returns the shell command that protects the resource's table. column is "" if it is unknown.
func setUpCommand(r resource, column, psql string) string {
	target := r.table
	if r.hasValue {
		target += ":" + cmp.Or(column, "COLUMN")
	}
	return fmt.Sprintf("fencepost guard sql --dialect postgres --protect %s | %s", shellWord(target), psql)
}

// shellWord quotes text for a shell, if that is necessary.
func shellWord(text string) string {
	// Nothing is left after the trimming if text has only these harmless characters.
	if strings.Trim(strings.ToLower(text), "abcdefghijklmnopqrstuvwxyz0123456789_.:/=-") == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// sessionQuery reads what checkSession needs. "maintains" is true if the login is a member of the role
// fencepost_maintenance, which may write to protected tables without a token.
const sessionQuery = `
	SELECT quote_ident(session_user) AS login, fencepost.maintains() AS maintains, current_setting('session_replication_role') AS replication,
		current_setting('fencepost.lease', true) AS lease, current_setting('fencepost.token', true) AS token`

// checkSession fails if a connection of this login would lose the token, or could write without it. It judges by our
// own session, which has connected with the lease's name in its options, but without a token.
func (f *Fence) checkSession(ctx context.Context, conn *pgconn.PgConn) error {
	session, err := queryRow(ctx, conn, f.timeout, sessionQuery)
	login := session["login"]
	switch {
	case err != nil:
		return fmt.Errorf("checking the login: %w", err)
	case session["lease"] != f.lease:
		return errors.New("PGOPTIONS does not reach the database. " + poolerAdvice)
	case session["maintains"] == "t":
		return fmt.Errorf("login %s may write without a token. Give the job another login. "+
			"Or, if no application or migration uses this one, run: REVOKE fencepost_maintenance FROM %[1]s", login)
	case session["replication"] == "replica":
		return fmt.Errorf("login %s may write without a token, because session_replication_role turns triggers off. "+
			"Remove that from PGOPTIONS, or run: ALTER ROLE %[1]s SET session_replication_role = origin", login)
	case session["token"] != "":
		return fmt.Errorf("login %s has a token by default, with which any of its connections could write. "+
			"Remove it where it is set, for example with: ALTER ROLE %[1]s RESET fencepost.token", login)
	}
	return nil
}
