package pgfence

import (
	"embed"
	"fmt"
	"strings"
	"text/template"

	"fencepost/fsm"
)

// maxLoginBytes is the length at which PostgreSQL would cut a name.
const maxLoginBytes = 63

// loginSQL has the template setup.sql, and the parts that it includes.
//
//go:embed login/*.sql
var loginSQL embed.FS

// LoginSetUp returns SQL that frees the logins in unprotect, and then fences each LOGIN=LEASE in protect.
func LoginSetUp(protect, unprotect []string) (string, error) {
	if len(protect) == 0 && len(unprotect) == 0 {
		return "", nil
	}
	var freed []string
	for _, login := range unprotect {
		if err := fsm.CheckName(login, maxLoginBytes); err != nil {
			return "", fmt.Errorf("--unprotect-login %q: the login's name: %w", login, err)
		}
		freed = append(freed, literal(login))
	}
	var rows []string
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
		rows = append(rows, fmt.Sprintf("(%s, %s)", literal(login), literal(lease)))
	}
	parts, err := template.ParseFS(loginSQL, "login/*.sql")
	if err != nil {
		return "", err
	}
	logins := map[string]string{"Protect": strings.Join(rows, ", "), "Unprotect": strings.Join(freed, ", ")}
	var script strings.Builder
	err = parts.ExecuteTemplate(&script, "setup.sql", logins)
	return script.String(), err
}

// literal quotes text for SQL. The result is safe inside dollar quotes, and in any client encoding.
func literal(text string) string {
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
