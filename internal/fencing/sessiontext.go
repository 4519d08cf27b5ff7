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
	builtIn = regexp.MustCompile(`^(SELECT|DISTINCT|VALUES|FROM|JOIN|ON|USING|WHERE|BY|LIMIT|OFFSET|UNION|EXCEPT|INTERSECT|AS|MATERIALIZED|` +
		`AND|OR|NOT|IN|ANY|ALL|EXISTS|BETWEEN|I?LIKE|CASE|WHEN|THEN|ELSE|ARRAY|ROW|INTERVAL|ZONE|VARYING|` +
		`CAST|CONVERT|COALESCE|NULLIF|IF|IFNULL|GREATEST|LEAST|COUNT|SUM|MIN|MAX|AVG|ROUND|TRUNC|FLOOR|CEIL(ING)?|ABS|MOD|POWER|RAND(OM)?|` +
		`HASHTEXT(EXTENDED)?|MD5|SHA[0-9]+|CRC32|(EN|DE)CODE|(UN)?HEX|LOWER|UPPER|(CHAR_)?LENGTH|CONCAT(_WS)?|FORMAT|` +
		`LEFT|RIGHT|SUBSTR(ING)?|[BLR]?TRIM|[LR]PAD|REPLACE|SPLIT_PART|STRING_(AGG|TO_ARRAY|TO_TABLE)|` +
		`NOW|AGE|EXTRACT|TIMEZONE|DATE(DIFF|_ADD|_SUB|_PART|_TRUNC|_FORMAT)?|TIMESTAMPDIFF|MAKE_(INTERVAL|DATE|TIME|TIMESTAMP(TZ)?)|` +
		`(CLOCK|STATEMENT|TRANSACTION|UNIX|UTC)_TIMESTAMP|TO_(CHAR|DATE|NUMBER|TIMESTAMP|REGCLASS|JSONB?)|` +
		`JSONB?_(AGG|EXTRACT|(BUILD_)?(OBJECT|ARRAY)|(EACH|ARRAY_ELEMENTS)(_TEXT)?|(TO|POPULATE)_RECORD(SET)?|TABLE)|(ROW|ARRAY)_TO_JSON|` +
		`ARRAY_(AGG|LENGTH|TO_STRING)|CARDINALITY|UNNEST|GENERATE_SERIES|NEXTVAL|CURRVAL|LASTVAL|SETVAL|GEN_RANDOM_(UUID|BYTES)|` +
		`LAST_INSERT_ID|ROW_COUNT|FOUND_ROWS|UUID|VERSION|DATABASE|CONNECTION_ID|SLEEP|SET_CONFIG|` +
		`CURRENT_(SETTING|DATABASE|SCHEMAS?|QUERY|USER|ROLE|DATE|TIME|TIMESTAMP)|(PG_CATALOG\.|FENCEPOST)\S*|(PG_|TXID_)\w*)$`)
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
	words := strings.Fields("; ; ; " + statement + " ; ;") // padded, so that the loop can look three words back and two ahead
	notTables := map[string]bool{"DUAL": true}
	calls, inFrom := false, false
	for i := 3; i < len(words)-2; i++ {
		before := words[i-1]
		word := words[i]
		after := words[i+1]
		switch {
		case !isLetter(word[0]) && word[0] != '"':
		case isOneOf(word, "INSERT", "UPDATE", "DELETE", "MERGE") && isOneOf(before, "(", ")"):
			return false
		case isOneOf(word, "FROM", "BY") || word == "SELECT" && before != "(":
			inFrom = word == "FROM" && before != "DISTINCT" && words[i-3] != "EXTRACT"
		case after == "AS" && isOneOf(words[i+2], "(", "NOT", "MATERIALIZED"):
			notTables[word] = true
		case after == "(" && !builtIn.MatchString(word):
			calls = calls || !isOneOf(before, "AS", ":", ")") // a type or an alias may have parentheses
			i = closingParenthesis(words, i+1)
		case (before == "JOIN" || inFrom && isOneOf(before, "FROM", ",")) && !notTables[word]:
			return false
		}
	}
	return calls
}

func closingParenthesis(words []string, opening int) int {
	depth := 0
	for i := opening; i < len(words); i++ {
		switch words[i] {
		case "(":
			depth++
		case ")":
			depth--
		}
		if depth == 0 {
			return i
		}
	}
	return len(words)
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
