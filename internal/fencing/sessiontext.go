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
	builtIn = regexp.MustCompile(`^(PG_|CURRENT_|TXID_|GEN_RANDOM_|FENCEPOST|(NEXTVAL|CURRVAL|LASTVAL|LAST_INSERT_ID|ROW_COUNT|NOW|CLOCK_TIMESTAMP|UUID|` +
		`VERSION|DATABASE|CONNECTION_ID|SLEEP|CAST|COALESCE|UNNEST|GENERATE_SERIES|SET_CONFIG)\b)`)
	firstCall    = regexp.MustCompile(`^\s*SELECT\s+(?:\*\s+FROM\s+)?([\w."\x60]+)\s*\(`)
	fromClause   = regexp.MustCompile(`\bFROM\b`)
	localConfig  = regexp.MustCompile(`SET_CONFIG\s*\([^()]*,\s*TRUE\s*\)`)
	sessionState = regexp.MustCompile(`\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*|GET_LOCK|RELEASE_LOCK)\s*\(|` +
		`@\w+\s*:=|\bINTO\s+(@|TEMP(ORARY)?\s)|\bWITH\s+HOLD\b`)
	useStatement = regexp.MustCompile(`(?i)^\s*USE\b\s*(?:([\w$]+)|\x60([^\x60]+)\x60)[\s;]*$`)
)

// changesSession reports whether a text may leave a setting or a lock beyond its transaction, or is meant to undo one.
// See testdata/sql/README.md.
func changesSession(text string, postgres bool) bool {
	upper := strings.ToUpper(text)
	// Few texts have one of these, and the patterns are slow on a long one.
	suspect := slices.ContainsFunc([]string{"_CONFIG", "LOCK", "@", "TEMP", "HOLD"}, func(part string) bool { return strings.Contains(upper, part) })
	if suspect && sessionState.MatchString(localConfig.ReplaceAllString(upper, "")) {
		return true
	}
	call := firstCall.FindStringSubmatch(upper)
	if call != nil && !builtIn.MatchString(call[1]) && !fromClause.MatchString(upper[len(call[0]):]) {
		return true
	}
	if isPlainStatement(text) {
		return false
	}
	for words := range statements(text, postgres) {
		start := words[0] + " " + wordAt(words, 1)
		if !onRows.MatchString(start) && (!postgres || start != "SET LOCAL") {
			return true
		}
	}
	return false
}

// usesCurrentDatabase reports whether a text is a USE that does nothing.
func (t *Tx) usesCurrentDatabase(ctx context.Context, text string) bool {
	name := useStatement.FindStringSubmatch(text)
	driver, ok := t.driver.(numberer)
	if name == nil || !ok {
		return false
	}
	same, err := driver.Number(ctx, fmt.Sprintf("SELECT HEX(DATABASE()) = '%X' LIMIT 1", name[1]+name[2]))
	return err == nil && same == 1
}
