package fencing

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file guesses from a text of SQL whether it changes the database session, for example with SET or an advisory
// lock. sessions.go uses that to decide whether the job's connections must be discarded.
//
// Normalized SQL is in upper case, has no comments, and has a space after each word or sign. A quoted name appears in
// it as "NAME, without the closing quote.

var (
	// harmlessStatement matches the first words of the statements that don't by themselves change the session.
	harmlessStatement = regexp.MustCompile(`^(SELECT|INSERT|UPDATE|DELETE|MERGE|REPLACE|WITH|VALUES|TABLE|COPY|LOAD|TRUNCATE|SHOW|EXPLAIN|USE|NOTIFY|LOCK|` +
		`DECLARE|FETCH|MOVE|CLOSE|BEGIN|START|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|SET TRANSACTION|SET CONSTRAINTS)\b`)
	// builtIn matches the keywords and known functions that may precede a parenthesis. Any other word there is taken
	// for an unknown function, which may change the session.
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
	// sessionState matches normalized SQL that affects the session: settings, advisory locks, user variables,
	// temporary tables, and cursors WITH HOLD.
	sessionState = regexp.MustCompile(`\b(SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*|GET_LOCK|RELEASE_LOCK|RELEASE_ALL_LOCKS) \(|` +
		`@ \S+ : =|\bINTO (@|(LOCAL |GLOBAL )?TEMP(ORARY)?) |\bCURSOR WITH HOLD\b`)
	// harmlessLookalikes matches harmless SQL that sessionState would match, such as a set_config that is local to the
	// transaction.
	harmlessLookalikes = regexp.MustCompile(`SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE|REPLACE|IGNORE) INTO\b`)
	// useStatement matches MySQL's USE, and captures the database's name, either bare or in backquotes.
	useStatement = regexp.MustCompile(`(?i)^\s*USE\b\s*(?:([\w$]+)|\x60([^\x60]+)\x60)[\s;]*$`)
)

// changesSession reports whether a text may leave a setting or a lock beyond its transaction, or is meant to undo one.
// postgres selects PostgreSQL's syntax. testdata/sql/README.md has the rules.
func changesSession(text string, postgres bool) bool {
	hasNonWrite := false
	for words := range leadingWords(text, postgres) {
		start := words[0] + " " + wordAt(words, 1)
		// PostgreSQL's SET LOCAL ends with the transaction, so it is harmless.
		if !harmlessStatement.MatchString(start) && (!postgres || start != "SET LOCAL") {
			return true
		}
		hasNonWrite = hasNonWrite || !isOneOf(words[0], "INSERT", "UPDATE", "DELETE")
	}
	// The regular expressions are slow on a long text, so first look for substrings that few texts have.
	upper := strings.ToUpper(text)
	hasSuspectSubstring := slices.ContainsFunc([]string{"_CONFIG", "LOCK", "@", "TEMP", "HOLD"}, func(part string) bool { return strings.Contains(upper, part) })
	if !hasSuspectSubstring && !hasNonWrite {
		return false
	}
	normalized := normalize(text, postgres)
	if hasSuspectSubstring && sessionState.MatchString(harmlessLookalikes.ReplaceAllString(normalized, "")) {
		return true
	}
	return slices.ContainsFunc(strings.Split(normalized, ";"), callsWithoutTable)
}

// callsWithoutTable reports whether a normalized statement is a query that calls an unknown function and uses no
// table, such as SELECT set_tenant(7). Such a query counts as a change to the session.
func callsWithoutTable(statement string) bool {
	// Skip leading parentheses, and digits such as the version number in MySQL's /*!50000 SELECT … */.
	verb, _, _ := strings.Cut(strings.TrimLeft(statement, " (0123456789"), " ")
	if !isOneOf(verb, "SELECT", "VALUES", "WITH") {
		return false
	}
	words := strings.Fields("; ; ; " + statement + " ; ;") // padded, so that the loop can look three words back and two ahead
	notTables := map[string]bool{"DUAL": true}             // names that may follow FROM without being tables
	callsUnknownFunction, inFromClause := false, false
	for i := 3; i < len(words)-2; i++ {
		before := words[i-1]
		word := words[i]
		after := words[i+1]
		switch {
		case !isLetter(word[0]) && word[0] != '"': // not a name or keyword
		case isOneOf(word, "INSERT", "UPDATE", "DELETE", "MERGE") && isOneOf(before, "(", ")"): // a write to a table, in or after a WITH clause
			return false
		case isOneOf(word, "FROM", "BY") || word == "SELECT" && before != "(":
			// FROM begins a FROM clause, except in IS DISTINCT FROM and EXTRACT(x FROM y). BY ends it, and so does a
			// SELECT that doesn't follow an opening parenthesis.
			inFromClause = word == "FROM" && before != "DISTINCT" && words[i-3] != "EXTRACT"
		case after == "AS" && isOneOf(words[i+2], "(", "NOT", "MATERIALIZED"): // a name that WITH defines
			notTables[word] = true
		case after == "(" && !builtIn.MatchString(word): // probably an unknown function
			callsUnknownFunction = callsUnknownFunction || !isOneOf(before, "AS", ":", ")") // a type or an alias may have parentheses
			i = closingParenthesis(words, i+1)                                              // a table in its arguments doesn't count
		case (before == "JOIN" || inFromClause && isOneOf(before, "FROM", ",")) && !notTables[word]: // a table
			return false
		}
	}
	return callsUnknownFunction
}

// closingParenthesis returns the index of the parenthesis that closes words[opening], or len(words) if there is none.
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

// usesCurrentDatabase reports whether a text is a USE of the database that is already selected. It asks the server.
func (t *Tx) usesCurrentDatabase(ctx context.Context, text string) bool {
	name := useStatement.FindStringSubmatch(withoutComments(text, false)) // false: MySQL's syntax
	driver, ok := t.driver.(numberQuerier)
	if name == nil || !ok {
		return false
	}
	// One of the two captured names is empty. In hexadecimal, the name needs no escaping.
	same, err := driver.Number(ctx, fmt.Sprintf("SELECT HEX(DATABASE()) = '%X' LIMIT 1", name[1]+name[2]))
	return err == nil && same == 1
}
