package guard

import (
	_ "embed"
	"fmt"
	"strings"
)

var (
	//go:embed schema/postgres-named.sql
	postgresNamed string
	//go:embed schema/postgres-unnamed.sql
	postgresUnnamed string
)

// changePostgresTable is the statement that protects or unprotects a table.
func changePostgresTable(action, table, quotedColumn string) string {
	row := fmt.Sprintf("('%s', %s, %s)", action, postgresTable(table), quotedColumn)
	return strings.Replace(postgresNamed, "{tables}", row, 1)
}

// orderPostgresLocks merges adjacent statements of changePostgresTable, because a statement can release only
// its own locks. It moves the repair of the other tables behind them, since that waits for no lock.
func orderPostgresLocks(text string) string {
	head, tail, _ := strings.Cut(postgresNamed, "{tables}")
	text = strings.ReplaceAll(text, tail+head, ",\n        ")
	last := strings.LastIndex(text, tail)
	if last < 0 || !strings.Contains(text[:last], postgresUnnamed) {
		return text
	}
	end := last + len(tail)
	return strings.ReplaceAll(text[:end], postgresUnnamed, "") + postgresUnnamed + text[end:]
}
