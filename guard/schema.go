package guard

import (
	"embed"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// A Dialect is a kind of database.
type Dialect string

// The supported databases.
const (
	Postgres Dialect = "postgres"
	MariaDB  Dialect = "mariadb"
	MySQL    Dialect = "mysql"
	SQLite   Dialect = "sqlite"
)

// Dialects returns all supported dialects.
func Dialects() []Dialect { return []Dialect{Postgres, MariaDB, SQLite, MySQL} }

//go:embed schema/*.sql
var schemas embed.FS

// Schema returns the SQL that installs the guard in a database, or upgrades an older installation. Run it once with
// the database's command line (psql, mariadb, mysql, sqlite3).
func (d Dialect) Schema() (string, error) {
	switch d {
	case Postgres:
		return d.read("postgres", "postgres-columns", "postgres-fence", "postgres-protect", "postgres-unnamed")
	case MariaDB, MySQL:
		return d.schemaInnoDB()
	case SQLite:
		return d.read("sqlite")
	}
	return "", fmt.Errorf("there is no schema for %q: use one of %v", d, Dialects())
}

// read joins the named files of the directory schema, and fills in their {placeholders} for the dialect.
func (d Dialect) read(names ...string) (string, error) {
	var all strings.Builder
	for _, name := range names {
		text, err := schemas.ReadFile("schema/" + name + ".sql")
		if err != nil {
			return "", err
		}
		all.Write(text)
	}
	return d.translate(all.String()), nil
}

// identifier matches a valid table or column name. The limit is 63 characters, because PostgreSQL silently truncates
// longer names.
var identifier = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,62}$`)

// Protect returns the SQL that protects a table: afterwards, only transactions that have guarded the resource of the
// same name can change it. For PostgreSQL, the name may be "schema.table".
//
// If you run several pieces of SQL from this package, join them with [Dialect.Script] or [Dialect.Plain]. The result
// does not hold one table's lock while it waits for another's.
func (d Dialect) Protect(table string) (string, error) { return d.protect(table, "") }

// ProtectBy is like Protect, with one resource for each value of a column: a row whose column
// is 7 belongs to the resource "table/7".
func (d Dialect) ProtectBy(table, column string) (string, error) {
	if !identifier.MatchString(column) {
		return "", fmt.Errorf("%q is not a column name of up to 63 letters, digits and underscores", column)
	}
	return d.protect(table, column)
}

// protect implements Protect (if column is empty) and ProtectBy.
func (d Dialect) protect(table, column string) (string, error) {
	if err := d.checkTable(table); err != nil {
		return "", err
	}
	if d != Postgres {
		return d.protectInnoDB(table, column)
	}
	quotedColumn := "NULL"
	if column != "" {
		quotedColumn = "'" + column + "'"
	}
	return changePostgresTable("protect", table, quotedColumn), nil
}

// Unprotect is the SQL that drops the triggers of [Dialect.Protect] or [Dialect.ProtectBy] from a
// table. The table's watermarks stay, so the guard still refuses old tokens.
func (d Dialect) Unprotect(table string) (string, error) {
	if err := d.checkTable(table); err != nil {
		return "", err
	}
	if d != Postgres {
		return d.unprotectInnoDB(table)
	}
	// NULL stands for the column, which only ProtectBy has.
	return changePostgresTable("unprotect", table, "NULL"), nil
}

// checkTable fails unless the dialect can protect a table of this name.
func (d Dialect) checkTable(table string) error {
	parts := strings.SplitN(table, ".", 2)
	for _, part := range parts {
		if !identifier.MatchString(part) {
			return fmt.Errorf("%q is not a table name of up to 63 letters, digits and underscores", table)
		}
	}
	switch {
	case d == Postgres:
		return nil
	case d != MariaDB && d != MySQL:
		return fmt.Errorf("%s can't protect a table: its triggers can't see what a transaction has done before", d)
	case len(parts) > 1:
		return fmt.Errorf("in %s, each database has its own guard: name the table %q, and run the SQL in database %s", d, parts[1], parts[0])
	}
	return nil
}

// postgresTable turns a name that checkTable has accepted into a SQL string that PostgreSQL reads as a table
// (regclass): public.orders becomes '"public"."orders"'.
func postgresTable(table string) string {
	return `'"` + strings.Replace(table, ".", `"."`, 1) + `"'`
}

// Remove is the SQL that drops the guard's triggers, functions and views, whichever version has
// installed them. It keeps the watermarks and the outbox, so a later set-up still refuses old tokens.
func (d Dialect) Remove() (string, error) {
	switch d {
	case Postgres:
		// Upgrade the guard first, so that the removal has to handle only the current version, which records each table's
		// resource.
		return d.read("postgres-installed", "postgres", "postgres-columns", "postgres-fence", "postgres-protect", "postgres-remove")
	case MariaDB, MySQL:
		return d.removeInnoDB()
	case SQLite:
		return d.read("sqlite-remove")
	}
	return "", fmt.Errorf("there is no schema for %q: use one of %v", d, Dialects())
}

// TakeoverTimeout returns the SQL that sets how long a new holder waits for a former holder's transaction before it
// terminates that database session. The default is 10 seconds.
func (d Dialect) TakeoverTimeout(timeout time.Duration) (string, error) {
	if timeout < time.Second || timeout > 24*time.Hour || timeout%time.Second != 0 {
		return "", fmt.Errorf("the takeover timeout is %s: use whole seconds from 1s to 24h", timeout)
	}
	seconds := int(timeout / time.Second)
	switch d {
	case Postgres:
		return fmt.Sprintf("\nCREATE OR REPLACE FUNCTION fencepost.takeover_timeout() RETURNS interval LANGUAGE sql STABLE AS 'SELECT interval ''%ds''';\n", seconds), nil
	case MariaDB, MySQL:
		return d.takeoverTimeoutInnoDB(seconds), nil
	}
	return "", fmt.Errorf("%s has no takeover timeout: it can't end another process's transaction", d)
}

//go:embed schema/postgres-script.sql
var postgresScript string

// Script joins pieces of SQL from this package into a script for the database's command line. After an error, the
// command line exits with a non-zero status. PostgreSQL applies all of the script or nothing.
func (d Dialect) Script(parts ...string) string {
	text := strings.Join(parts, "")
	if d == Postgres {
		// orderPostgresLocks merges and reorders statements, so that none waits for a table's lock while holding
		// another's.
		return strings.Replace(postgresScript, "{script}", orderPostgresLocks(text), 1)
	}
	return text
}

// Plain joins SQL of this package for a migration tool, which sends it through a driver and
// manages the transaction itself.
func (d Dialect) Plain(parts ...string) string {
	text := strings.Join(parts, "")
	if d == MariaDB || d == MySQL {
		return d.plainInnoDB(text) // one statement per line, without comments and DELIMITER lines
	}
	if d == Postgres {
		return orderPostgresLocks(text)
	}
	return text
}
