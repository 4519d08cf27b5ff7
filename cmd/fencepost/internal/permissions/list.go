package permissions

import (
	"maps"
	"slices"
	"strings"
	"time"

	"fencepost/httpapi/access"
)

// List returns the output of 'fencepost auth list' in both forms: a JSON document for each principal, and the rows of
// a table. Neither includes the hashes of auth tokens.
func List(p *access.Policy) (documents []map[string]any, rows [][]string) {
	documents = []map[string]any{} // so that JSON has [] instead of null
	rows = [][]string{{"NAME", "WITH", "READ", "ACQUIRE", "WRITE", "WATCH", "ADMIN", "BACKUP"}}
	anyBackup := false
	for _, name := range slices.Sorted(maps.Keys(p.Principals)) {
		principal := p.Principals[name]
		anyBackup = anyBackup || principal.Backup
		documents = append(documents, Document(name, principal))
		// The last cell asks Allows, so that it also says yes for an admin, who may save backups too.
		rows = append(rows, []string{
			name, credentials(principal), prefixes(principal.Read), prefixes(principal.Acquire), prefixes(principal.Write), prefixes(principal.Watch),
			yesOrDash(principal.Admin), yesOrDash(p.Allows(name, access.Backup, "")),
		})
	}
	// If no principal was granted the permission backup, cut the last column, BACKUP, from every row. ADMIN is then
	// the last column, where scripts may expect it.
	if !anyBackup {
		for i, row := range rows {
			rows[i] = row[:len(row)-1]
		}
	}
	return documents, rows
}

// Document returns a principal as it is printed with -o json. An expiry of "" means that the auth token never
// expires.
func Document(name string, p *access.Principal) map[string]any {
	list := func(s []string) []string { return append([]string{}, s...) } // so that JSON has [] instead of null
	return map[string]any{
		"name": name, "certificate": p.Certificate, "admin": p.Admin, "backup": p.Backup,
		"read": list(p.Read), "acquire": list(p.Acquire), "write": list(p.Write), "watch": list(p.Watch),
		"token_expires": Timestamp(p.TokenExpires), "old_token": p.OldTokenHash != "", "old_token_expires": Timestamp(p.OldTokenExpires),
	}
}

// credentials describes how a principal authenticates, for the column WITH.
func credentials(p *access.Principal) string {
	var all []string
	if p.Certificate != "" {
		all = append(all, "certificate "+p.Certificate)
	}
	if p.TokenHash != "" {
		all = append(all, "token"+expirySuffix(p.TokenExpires))
	}
	if p.OldTokenHash != "" {
		all = append(all, "old token"+expirySuffix(p.OldTokenExpires))
	}
	return strings.Join(all, ", ")
}

// expirySuffix returns the text that follows "token" in the table, or "" if the auth token never expires.
func expirySuffix(expires time.Time) string {
	switch {
	case expires.IsZero():
		return ""
	case access.Expired(expires):
		return " EXPIRED " + Timestamp(expires)
	}
	return " until " + Timestamp(expires)
}

// CanAuthenticate reports whether a principal has a certificate, a token that has not expired, or an old token that
// has not expired.
func CanAuthenticate(p *access.Principal) bool {
	return p.Certificate != "" || p.TokenHash != "" && !access.Expired(p.TokenExpires) || oldTokenWorks(p)
}

// prefixes formats a list of prefixes for the table, such as "jobs/* mail*".
func prefixes(list []string) string {
	if len(list) == 0 {
		return "-"
	}
	return strings.Join(list, "* ") + "*"
}

func yesOrDash(b bool) string {
	if b {
		return "yes"
	}
	return "-"
}
