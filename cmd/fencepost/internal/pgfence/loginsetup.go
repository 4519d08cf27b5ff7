package pgfence

import (
	"embed"
	"fmt"
	"regexp"
	"strings"

	"fencepost/fsm"
)

// This file builds the SQL that 'fencepost guard sql' prints for --protect-login and --unprotect-login.

// maxLoginBytes is the longest name that PostgreSQL does not truncate.
const maxLoginBytes = 63

// loginSQL holds script-protect.sql, script-unprotect.sql, and the files that they include.
//
//go:embed login/*.sql
var loginSQL embed.FS

// LoginSetUp returns SQL that removes the login fence from the logins in unprotect, and then installs it for each
// LOGIN=LEASE in protect. It returns "" if both are empty.
func LoginSetUp(protect, unprotect []string) (string, error) {
	if len(protect) == 0 && len(unprotect) == 0 {
		return "", nil
	}
	var unprotectLiterals []string
	for _, login := range unprotect {
		if err := fsm.CheckName(login, maxLoginBytes); err != nil {
			return "", fmt.Errorf("--unprotect-login %q: the login's name: %w", login, err)
		}
		unprotectLiterals = append(unprotectLiterals, sqlLiteral(login))
	}
	var protectRows []string
	for _, pair := range protect {
		login, lease, isPair := strings.Cut(pair, "=")
		if !isPair {
			return "", fmt.Errorf("--protect-login %q names no lease: write LOGIN=LEASE, as in jobs=payroll", pair)
		}
		if err := fsm.CheckName(login, maxLoginBytes); err != nil {
			return "", fmt.Errorf("--protect-login %q: the login's name: %w", pair, err)
		}
		if err := fsm.CheckName(lease, fsm.MaxNameBytes); err != nil {
			return "", fmt.Errorf("--protect-login %q: the lease's name: %w", pair, err)
		}
		protectRows = append(protectRows, fmt.Sprintf("(%s, %s)", sqlLiteral(login), sqlLiteral(lease)))
	}
	// script-protect.sql handles both lists. script-unprotect.sql is for a call that only removes fences. includeFiles
	// replaces the name in braces with the file's text, which has the placeholders {protect} and {unprotect}.
	script := "{script-protect.sql}"
	if len(protectRows) == 0 {
		script = "{script-unprotect.sql}"
	}
	script, err := includeFiles(script)
	if err != nil {
		return "", err
	}
	logins := strings.NewReplacer("{protect}", strings.Join(protectRows, ", "), "{unprotect}", strings.Join(unprotectLiterals, ", "))
	return logins.Replace(script), nil
}

// includeFiles replaces each {name.sql} in text with the content of that file, recursively. It avoids text/template,
// which would make the program 4 MB larger.
func includeFiles(text string) (string, error) {
	for _, match := range regexp.MustCompile(`\{([a-z-]+\.sql)\}`).FindAllStringSubmatch(text, -1) {
		file, err := loginSQL.ReadFile("login/" + match[1])
		if err != nil {
			return "", err
		}
		part, err := includeFiles(string(file))
		if err != nil {
			return "", err
		}
		text = strings.Replace(text, match[0], part, 1)
	}
	return text, nil
}

// sqlLiteral quotes text as an SQL string of the form E'…'. It writes quotes, backslashes, dollar signs and non-ASCII
// bytes as \xNN. So the result is safe inside dollar quotes, and in any client encoding.
func sqlLiteral(text string) string {
	var escaped strings.Builder
	for _, b := range []byte(text) {
		if b > '~' || strings.ContainsRune(`'\$`, rune(b)) {
			fmt.Fprintf(&escaped, `\x%02x`, b)
		} else {
			escaped.WriteByte(b)
		}
	}
	return "E'" + escaped.String() + "'"
}
