package access

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEditKeepsCommentsAndLayout(t *testing.T) {
	const (
		secret = "node_secret: abcdefghijklmnopqrstuvwxyz0123456789\n"
		top    = "# top\n" + secret + "\nprincipals: # all\n    # team\n"
		x      = "    x: # job\n      certificate: x\n      # why\n      read: ['a #b'] # reports\n      admin: true # for now\n"
		b      = "\n    # operator\n    b: {certificate: \"b\"}   # pager\n"
		end    = "\n# end\n"
		added  = "  x:\n    certificate: c\n    read: [r]\n"
	)
	set := &Principal{Certificate: "c", Read: []string{"r"}}
	crlf := strings.NewReplacer("\n", "\r\n").Replace
	for name, tt := range map[string]struct {
		old  string
		x    *Principal
		want string
	}{
		"remove":      {top + x + b + end, nil, top + b + end},
		"remove last": {top + x + end, nil, top + end},
		"CRLF":        {crlf(top + x + b), nil, crlf(top + b)},
		"add":         {top + b + end, set, top + b + indent(added, 2) + end},
		"add first":   {secret + "principals: {} # none", set, secret + "principals: # none\n" + added},
		"no section":  {secret + end, set, secret + end + "principals:\n" + added},
		"replace":     {top + x + b, set, top + "    x: # job\n      certificate: c\n      # why\n      read: [r] # reports\n      # for now\n" + b},
		"flow":        {secret + "principals: {x: {certificate: x}} # flow\n", set, "# flow\n" + secret + "principals:\n" + added},
		"anchor in use": {
			top + "    x: {certificate: x, read: &r [r]}\n    b: {certificate: b, read: *r}\n", nil,
			"# top\n# all\n# team\n" + secret + "principals:\n  b:\n    certificate: b\n    read: [r]\n",
		},
	} {
		path := filepath.Join(t.TempDir(), "auth.yaml")
		if err := os.WriteFile(path, []byte(tt.old), 0o600); err != nil {
			t.Fatal(err)
		}
		err := Edit(path, func(p *Policy) error {
			if p.Principals["x"] = tt.x; tt.x == nil {
				delete(p.Principals, "x")
			}
			return nil
		})
		if got, _ := os.ReadFile(path); err != nil || string(got) != tt.want {
			t.Errorf("%s: %v, got\n%s\nwant\n%s", name, err, got, tt.want)
		}
	}
}
