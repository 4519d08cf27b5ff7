package access

import (
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Only a byte order mark, blank lines, comments and other directives can precede the directive.
var versionDirective = regexp.MustCompile(`^(\x{FEFF}?(?:\s|[#%].*\n)*%YAML[ \t]+)1\.2\b`)

// asYAML11 replaces the directive "%YAML 1.2". The library reads both versions by the same rules, but refuses that line.
func asYAML11(text string) string {
	return versionDirective.ReplaceAllString(text, "${1}1.1")
}

func newDecoder(text string) *yaml.Decoder {
	return yaml.NewDecoder(strings.NewReader(asYAML11(text)))
}
