package fencing

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	onRows = regexp.MustCompile(`^(SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|` +
		`DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS)\b`)
	builtIn = regexp.MustCompile(`^(SELECT|VALUES|FROM|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|UNION|CASE|WHEN|THEN|ELSE|ARRAY|ROW|CAST|COALESCE|NULLIF|GREATEST|LEAST|EXTRACT|` +
		`NEXTVAL|CURRVAL|LASTVAL|SETVAL|LAST_INSERT_ID|ROW_COUNT|FOUND_ROWS|NOW|CLOCK_TIMESTAMP|UUID|VERSION|DATABASE|CONNECTION_ID|SLEEP|` +
		`UNNEST|GENERATE_SERIES|SET_CONFIG|(PG_CATALOG\.|FENCEPOST)\S*|(PG_|CURRENT_|TXID_|GEN_RANDOM_|JSONB?_|TO_JSON)\w*)$`)
	sessionState = regexp.MustCompile(`\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \(|` +
		`@ \S+ : =|\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\bCURSOR WITH HOLD\b`)
	lookalikes   = regexp.MustCompile(`SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE|REPLACE|IGNORE) INTO\b`)
	useStatement = regexp.MustCompile(`(?i)^\s*USE\b\s*(?:([\w$]+)|\x60([^\x60]+)\x60)[\s;]*$`)
)

// changesSession reports whether a text may leave a setting or a lock beyond its transaction, or is meant to undo one.
// See testdata/sql/README.md.
func changesSession(text string, postgres bool) bool {
	hasQuery := false
	for words := range statements(text, postgres) {
		start := words[0] + " " + wordAt(words, 1)
		if !onRows.MatchString(start) && (!postgres || start != "SET LOCAL") {
			return true
		}
		hasQuery = hasQuery || !isOneOf(words[0], "INSERT", "UPDATE", "DELETE")
	}
	// Few texts have one of these, and the patterns are slow on a long one.
	upper := strings.ToUpper(text)
	suspect := slices.ContainsFunc([]string{"_CONFIG", "LOCK", "@", "TEMP", "HOLD"}, func(part string) bool { return strings.Contains(upper, part) })
	if !suspect && !hasQuery {
		return false
	}
	code := normalize(text, postgres)
	if suspect && sessionState.MatchString(lookalikes.ReplaceAllString(code, "")) {
		return true
	}
	return slices.ContainsFunc(strings.Split(code, ";"), callsWithoutTable)
}

// callsWithoutTable reports whether a normalized statement is a query of no table that calls an unknown function.
func callsWithoutTable(statement string) bool {
	verb, _, _ := strings.Cut(strings.TrimLeft(statement, " (0123456789"), " ")
	if !isOneOf(verb, "SELECT", "VALUES", "WITH") {
		return false
	}
	type parentheses struct{ query, table, call bool }
	open := []parentheses{{}}
	words := strings.Fields("; " + statement)
	for i := 1; i < len(words) && !open[0].table; i++ {
		inner := &open[len(open)-1]
		switch words[i] {
		case "(":
			open = append(open, parentheses{})
		case ")":
			open = open[:max(1, len(open)-1)]
			if inner.call && !inner.table {
				open[len(open)-1].call = true
			}
		case "SELECT":
			inner.query = true
		case "INSERT", "UPDATE", "DELETE", "MERGE", "JOIN":
			inner.table = true
		case "FROM":
			if inner.query && words[i-1] != "DISTINCT" && wordAt(words, i+1) != "DUAL" && !isUnknownCall(words, i+1) {
				inner.table = true
			}
		default:
			inner.call = inner.call || isUnknownCall(words, i)
		}
	}
	return open[0].call && !open[0].table
}

// isUnknownCall is false after AS and ::, where a type or an alias may have parentheses.
func isUnknownCall(words []string, i int) bool {
	if wordAt(words, i+1) != "(" || isOneOf(words[i-1], "AS", ":") {
		return false
	}
	return (isLetter(words[i][0]) || words[i][0] == '"') && !builtIn.MatchString(words[i])
}

// usesCurrentDatabase reports whether a text is a USE that does nothing.
func (t *Tx) usesCurrentDatabase(ctx context.Context, text string) bool {
	name := useStatement.FindStringSubmatch(withoutComments(text, false))
	driver, ok := t.driver.(numberer)
	if name == nil || !ok {
		return false
	}
	same, err := driver.Number(ctx, fmt.Sprintf("SELECT HEX(DATABASE()) = '%X' LIMIT 1", name[1]+name[2]))
	return err == nil && same == 1
}
