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

// Dialects are all of them.
func Dialects() []Dialect { return []Dialect{Postgres, MariaDB, SQLite, MySQL} }

//go:embed schema
var schemas embed.FS

// Schema is the SQL that a database needs once, for its command line (psql, mariadb, mysql,
// sqlite3). It also upgrades an older one.
func (d Dialect) Schema() (string, error) {
	switch d {
	case Postgres:
		return d.read("postgres", "postgres-protect")
	case MariaDB, MySQL:
		return d.read("innodb", string(d))
	case SQLite:
		return d.read("sqlite")
	}
	return "", fmt.Errorf("there is no schema for %q: use one of %v", d, Dialects())
}

// read joins files of the schema, and translates them to the dialect.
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

var createOrReplace = regexp.MustCompile("CREATE OR REPLACE (PROCEDURE|TRIGGER) (`[^`]+`|\\w+)")

// translate fills in where MariaDB and MySQL differ.
func (d Dialect) translate(text string) string {
	switch d {
	case MariaDB:
		return strings.NewReplacer("{exact}", "CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin", "{share}", "LOCK IN SHARE MODE",
			"{status}", "information_schema.session_status", "{admin}", "CONNECTION ADMIN",
			"{transaction ids}", "this version of MariaDB is not supported").Replace(text)
	case MySQL:
		text = createOrReplace.ReplaceAllString(text, "DROP $1 IF EXISTS $2 //\nCREATE $1 $2")
		return strings.NewReplacer("{exact}", "CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin", "{share}", "FOR SHARE",
			"{status}", "performance_schema.session_status", "{admin}", "CONNECTION_ADMIN",
			"{transaction ids}", "they need performance_schema with transaction events, and SELECT on it").Replace(text)
	}
	return text
}

// identifier is no longer than PostgreSQL allows, which would silently cut it.
var identifier = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,62}$`)

// Protect is the SQL after which a table can be changed only by transactions that have guarded
// the resource of the same name. For PostgreSQL, the name may be "schema.table".
func (d Dialect) Protect(table string) (string, error) { return d.protect(table, "") }

// ProtectBy is like Protect, with one resource for each value of a column: a row whose column
// is 7 belongs to the resource "table/7".
func (d Dialect) ProtectBy(table, column string) (string, error) {
	if !identifier.MatchString(column) {
		return "", fmt.Errorf("%q is not a column name of up to 63 letters, digits and underscores", column)
	}
	return d.protect(table, column)
}

func (d Dialect) protect(table, column string) (string, error) {
	parts := strings.SplitN(table, ".", 2)
	for _, part := range parts {
		if !identifier.MatchString(part) {
			return "", fmt.Errorf("%q is not a table name of up to 63 letters, digits and underscores", table)
		}
	}
	quotedColumn, resource, when := "NULL", "'"+table+"'", "BEFORE"
	if column != "" { // only after the write are generated values known
		quotedColumn, resource, when = "'"+column+"'", "CONCAT('"+table+"/', {row}.`"+column+"`)", "AFTER"
	}
	switch {
	case d == Postgres:
		return fmt.Sprintf("\nDO $$ BEGIN PERFORM fencepost.protect('\"%s\"', %s); END $$;\n", strings.Join(parts, `"."`), quotedColumn), nil
	case d != MariaDB && d != MySQL:
		return "", fmt.Errorf("%s can't protect a table: its triggers can't see what a transaction has done before", d)
	case len(parts) > 1:
		return "", fmt.Errorf("in %s, each database has its own guard: protect %q, and run the SQL in database %s", d, parts[1], parts[0])
	}
	text, err := d.read("innodb-table")
	return strings.NewReplacer("{table}", table, "{column}", quotedColumn, "{when}", when,
		"{old}", strings.ReplaceAll(resource, "{row}", "OLD"), "{new}", strings.ReplaceAll(resource, "{row}", "NEW")).Replace(text), err
}

// TakeoverTimeout is the SQL that sets how long a newer token waits for a former holder's
// transaction before it ends that session. Without it, that is 10 seconds.
func (d Dialect) TakeoverTimeout(timeout time.Duration) (string, error) {
	if timeout < time.Second || timeout > 24*time.Hour || timeout%time.Second != 0 {
		return "", fmt.Errorf("the takeover timeout is %s: use whole seconds from 1s to 24h", timeout)
	}
	seconds := int(timeout / time.Second)
	switch d {
	case Postgres:
		return fmt.Sprintf("\nCREATE OR REPLACE FUNCTION fencepost.takeover_timeout() RETURNS interval LANGUAGE sql STABLE AS 'SELECT interval ''%ds''';\n", seconds), nil
	case MariaDB, MySQL:
		return d.translate(fmt.Sprintf("\nDELIMITER //\nCREATE OR REPLACE PROCEDURE fencepost_takeover_timeout(OUT seconds int) SET seconds = %d //\nDELIMITER ;\n", seconds)), nil
	}
	return "", fmt.Errorf("%s has no takeover timeout: it can't end another process's transaction", d)
}

//go:embed schema/postgres-script.sql
var postgresScript string

// Script joins SQL of this package for the database's command line, which after an error
// exits with a non-zero status. PostgreSQL applies all of it or nothing.
func (d Dialect) Script(parts ...string) string {
	text := strings.Join(parts, "")
	if d == Postgres {
		return strings.Replace(postgresScript, "{script}", text, 1)
	}
	return text
}
