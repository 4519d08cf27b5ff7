package docs

import (
	"regexp"
	"strings"
	"testing"
)

// 'auth add' refuses a name that exists, and a reader may follow all pages in the directory of 'init'.
func TestNoTwoExamplesAddTheSamePrincipal(t *testing.T) {
	authAdd := regexp.MustCompile(`fencepost auth add ([a-z][\w-]*)`)
	addedBy := map[string]string{"admin": "fencepost init"}
	for _, file := range sources(t) {
		isPage := strings.HasPrefix(file, "../docs/") && strings.HasSuffix(file, ".md")
		if !isPage || strings.HasSuffix(file, "/kubernetes.md") { // its procedures begin in an empty directory
			continue
		}
		for _, found := range authAdd.FindAllStringSubmatch(read(t, file), -1) {
			name := found[1]
			if first := addedBy[name]; first != "" {
				t.Errorf("%s adds the principal %s, as %s does", file, name, first)
			}
			addedBy[name] = file
		}
	}
	if addedBy["payroll"] == "" {
		t.Errorf("the principal of install.md is not among %v", addedBy)
	}
}
