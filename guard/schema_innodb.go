package guard

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file builds the SQL that sets up the guard in MariaDB and MySQL. Dialect.read joins the named files of the
// directory schema, and passes them through translate. That SQL uses DELIMITER to make // the end of a statement,
// because the bodies of procedures contain semicolons.

// schemaInnoDB returns the schema for MariaDB and MySQL, whose storage engine is InnoDB. The files are ordered so
// that each procedure is defined before its callers, because jobs may run during an upgrade.
func (d Dialect) schemaInnoDB() (string, error) {
	return d.read("innodb-tables", string(d), "innodb", "innodb-protect", string(d)+"-calls")
}

var createOrReplace = regexp.MustCompile("CREATE OR REPLACE (PROCEDURE|TRIGGER) (`[^`]+`|\\w+)")

// translate fills in the {placeholders} in the SQL that MariaDB and MySQL share. For MySQL, it also turns CREATE OR
// REPLACE into DROP and CREATE. For other dialects, it returns text unchanged.
func (d Dialect) translate(text string) string {
	switch d {
	case MariaDB:
		return strings.NewReplacer(
			"{exact}", "CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin", // text that is compared byte by byte
			"{collate}", "COLLATE utf8mb4_nopad_bin",
			"{share}", "LOCK IN SHARE MODE",
			"{status}", "information_schema.session_status",
			"{admin}", "CONNECTION ADMIN", // the privilege to terminate sessions
			"{is mysql}", "FALSE",
			"{0 to 127}", "seq_0_to_127", // a table of these numbers
			// This limits the wait for locks. patience is the SQL variable that has the limit so far.
			"{half the statement timeout}", "IF(@@max_statement_time > 0, @@max_statement_time / 2, patience)",
			// This ends the error message "triggers can't identify transactions: …".
			"{transaction ids}", "this version of MariaDB is not supported",
		).Replace(text)
	case MySQL:
		text = createOrReplace.ReplaceAllString(text, "DROP $1 IF EXISTS $2 //\nCREATE $1 $2")
		return strings.NewReplacer(
			"{exact}", "CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin",
			"{collate}", "COLLATE utf8mb4_0900_bin",
			"{share}", "FOR SHARE",
			"{status}", "performance_schema.session_status",
			"{admin}", "CONNECTION_ADMIN",
			"{is mysql}", "TRUE",
			"{0 to 127}", "(WITH RECURSIVE bits (seq) AS (SELECT 0 UNION ALL SELECT seq + 1 FROM bits WHERE seq < 127) SELECT seq FROM bits) bits",
			", {half the statement timeout}", "", // MySQL's statement timeout applies only to SELECT
			"{transaction ids}", "they need performance_schema with transaction events, and SELECT on it",
		).Replace(text)
	}
	return text
}

// protectInnoDB returns the SQL that creates a table's triggers. Without a column, the table is one resource. With a
// column, the triggers compute each row's resource as "table/value".
func (d Dialect) protectInnoDB(table, column string) (string, error) {
	// resource is the SQL expression for a row's resource. {row} in it becomes OLD or NEW below. when is the time at
	// which the triggers fire.
	quotedColumn, resource, when := "NULL", "'"+table+"'", "BEFORE"
	if column != "" { // use AFTER triggers, because generated values are known only after the write
		quotedColumn, resource, when = "'"+column+"'", "CONCAT('"+table+"/', {row}.`"+column+"`)", "AFTER"
	}
	text, err := d.read("innodb-table")
	return strings.NewReplacer("{table}", table, "{column}", quotedColumn, "{when}", when,
		"{old}", strings.ReplaceAll(resource, "{row}", "OLD"), "{new}", strings.ReplaceAll(resource, "{row}", "NEW")).Replace(text), err
}

func (d Dialect) unprotectInnoDB(table string) (string, error) {
	text, err := d.read("innodb-unprotect")
	return strings.ReplaceAll(text, "{table}", table), err
}

var procedureName = regexp.MustCompile(`CREATE (?:OR REPLACE )?PROCEDURE (?:IF NOT EXISTS )?(\w+)`)

// removeInnoDB returns the SQL that removes the guard. That SQL upgrades the guard first, so that it has only the
// current version's objects to drop.
func (d Dialect) removeInnoDB() (string, error) {
	schema, err := d.schemaInnoDB()
	if err != nil {
		return "", err
	}
	removal, err := d.read("innodb-remove")
	if err != nil {
		return "", err
	}
	var text strings.Builder
	text.WriteString("-- This fails if the guard was never installed in this database.\nDO (SELECT 1 FROM fencepost_watermarks LIMIT 1);\n\n")
	text.WriteString(schema + removal)
	// Drop every procedure that the SQL above creates, in reverse order, so that callers go first.
	for _, found := range slices.Backward(procedureName.FindAllStringSubmatch(schema+removal, -1)) {
		fmt.Fprintf(&text, "DROP PROCEDURE %s;\n", found[1])
	}
	text.WriteString("DROP TABLE IF EXISTS fencepost_probe, fencepost_transaction_ids, fencepost_holders, fencepost_marks, fencepost_maintainers;\n")
	return text.String(), nil
}

func (d Dialect) takeoverTimeoutInnoDB(seconds int) string {
	return d.translate(fmt.Sprintf("\nDELIMITER //\nCREATE OR REPLACE PROCEDURE fencepost_takeover_timeout(OUT seconds int) SET seconds = %d //\nDELIMITER ;\n", seconds))
}

// comment matches a SQL comment, up to the end of its line. No string in our SQL contains "-- ".
var comment = regexp.MustCompile(`(^|\s)--(\s.*)?$`)

// plainInnoDB rewrites SQL for migration tools. It removes comments, and the DELIMITER lines, which only the command
// line understands. It puts each statement on one line, so that tools that split SQL at line ends, such as goose,
// keep a procedure's body together.
func (d Dialect) plainInnoDB(text string) string {
	var plain strings.Builder
	delimiter := ";"
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(comment.ReplaceAllString(strings.TrimSpace(line), ""))
		// goose takes a word that starts with "--" for a comment, even inside a string. So split the string there into two
		// literals, which SQL joins again.
		line = strings.ReplaceAll(line, " --", " ' '--")
		if next, ok := strings.CutPrefix(line, "DELIMITER "); ok {
			delimiter = next
		} else if last, ok := strings.CutSuffix(line, delimiter); ok {
			plain.WriteString(strings.TrimSpace(last) + ";\n")
		} else if line != "" {
			plain.WriteString(line + " ")
		}
	}
	return plain.String()
}
