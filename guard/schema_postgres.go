package guard

import (
	_ "embed"
	"fmt"
	"strings"
)

var (
	// postgresNamed is the template of a statement that protects or unprotects the tables listed at {tables}.
	//go:embed schema/postgres-named.sql
	postgresNamed string
	// postgresUnnamed repairs the triggers of the protected tables that a script does not name.
	//go:embed schema/postgres-unnamed.sql
	postgresUnnamed string
)

// changePostgresTable returns the statement that protects or unprotects a table. action is "protect" or "unprotect".
// quotedColumn is the column of ProtectBy as a SQL string, or NULL.
func changePostgresTable(action, table, quotedColumn string) string {
	row := fmt.Sprintf("('%s', %s, %s)", action, postgresTable(table), quotedColumn)
	return strings.Replace(postgresNamed, "{tables}", row, 1)
}

// orderPostgresLocks rewrites a set-up script so that it does not hold one table's lock while it waits for
// another's.
//
// It merges adjacent statements from changePostgresTable into one. Such a statement releases its locks when a table
// is busy, but it can't release those of an earlier statement.
//
// It also moves postgresUnnamed, which repairs the triggers of tables that the script does not name, after these
// statements. Otherwise the repair's locks would be held while they wait. The repair itself waits for no lock, so it
// can safely come last.
func orderPostgresLocks(text string) string {
	// Each statement is head + row + tail. Where one statement's tail meets the next one's head, a comma joins their
	// rows into one list.
	head, tail, _ := strings.Cut(postgresNamed, "{tables}")
	text = strings.ReplaceAll(text, tail+head, ",\n        ")
	last := strings.LastIndex(text, tail)
	if last < 0 || !strings.Contains(text[:last], postgresUnnamed) {
		return text
	}
	// postgresUnnamed comes before the end of the last such statement, so move it behind that statement.
	end := last + len(tail)
	return strings.ReplaceAll(text[:end], postgresUnnamed, "") + postgresUnnamed + text[end:]
}
