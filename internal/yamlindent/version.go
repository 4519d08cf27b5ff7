package yamlindent

import "regexp"

// versionDirective matches "%YAML 1.2" at the start of a text. Only a byte order mark, blank lines, comments and other
// directives can precede it.
var versionDirective = regexp.MustCompile(`^(\x{FEFF}?(?:\s|[#%].*\n)*%YAML[ \t]+)1\.2\b`)

// AsYAML11 changes the directive "%YAML 1.2" to 1.1. The YAML library parses both versions by the same rules, but
// refuses the directive for 1.2.
func AsYAML11(text string) string {
	return versionDirective.ReplaceAllString(text, "${1}1.1")
}
