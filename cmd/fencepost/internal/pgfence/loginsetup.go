package pgfence

import (
	_ "embed"
	"fmt"
	"strings"

	"fencepost/fsm"
)

// maxLoginBytes is the length at which PostgreSQL would cut a name.
const maxLoginBytes = 63

var (
	//go:embed login-protect.sql
	protectLoginSQL string
	//go:embed login-unprotect.sql
	unprotectLoginSQL string
)

// LoginSetUp returns SQL that frees the logins in unprotect, and then fences each LOGIN=LEASE in protect.
func LoginSetUp(protect, unprotect []string) (string, error) {
	var script string
	for _, login := range unprotect {
		if err := fsm.CheckName(login, maxLoginBytes); err != nil {
			return "", fmt.Errorf("--unprotect-login %q: the login's name: %w", login, err)
		}
		script += strings.Replace(unprotectLoginSQL, "{login}", literal(login), 1)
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
	if len(rows) > 0 {
		script += strings.Replace(protectLoginSQL, "{logins}", strings.Join(rows, ", "), 1)
	}
	return script, nil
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
