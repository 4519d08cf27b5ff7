package yamlindent

import "regexp"

// Only a byte order mark, blank lines, comments and other directives can precede the directive.
var versionDirective = regexp.MustCompile(`^(\x{FEFF}?(?:\s|[#%].*\n)*%YAML[ \t]+)1\.2\b`)

// AsYAML11 replaces the directive "%YAML 1.2". The library reads both versions by the same rules, but refuses that line.
func AsYAML11(text string) string {
	return versionDirective.ReplaceAllString(text, "${1}1.1")
}
