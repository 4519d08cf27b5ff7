package options

import (
	"math/big"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Values come from people, templates and files saved on Windows. The functions here accept other
// spellings of the same value. None turns a value into an empty one, which may mean "left out" or
// "all names".

// AcceptSpellings makes the text flags of a command and its subcommands clean their values, whether
// those come from the command line, the environment or the file.
func AcceptSpellings(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		clean := map[string]func(string) string{
			"string": withoutLineEnd, "stringArray": withoutLineEnd,
			"stringSlice": func(s string) string { return commaList(f, s) },
		}[f.Value.Type()]
		if clean == nil {
			return
		}
		if Has(f, AuthToken) {
			clean = trimToken
		}
		// A flag that takes one of a few fixed words accepts them in any letter case. The two wrappers nest, so clean
		// runs first, and then lowerWords.
		if Has(f, FixedWords) || Choices(f) != nil {
			f.Value = cleaned{f.Value, lowerWords}
		}
		f.Value = (cleaned{f.Value, clean})
		if f.DefValue == "[]" {
			f.DefValue = "" // the help does not show it then
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		AcceptSpellings(sub)
	}
}

type cleaned struct {
	pflag.Value
	clean func(string) string
}

func (c cleaned) Set(s string) error {
	if clean := c.clean(s); clean != "" {
		s = clean
	}
	return c.Value.Set(s)
}

// lowerWords converts a word, or a list of words, to lower case. It leaves any other text unchanged: that may be a
// misplaced auth token, which error messages recognize and mask only in its original case.
func lowerWords(s string) string {
	if regexp.MustCompile(`^[A-Za-z,"-]+$`).MatchString(s) {
		return strings.ToLower(s)
	}
	return s
}

// withoutLineEnd removes trailing line breaks, unless a file has exactly that name: a node must
// find the data directory that it has made with one.
func withoutLineEnd(s string) string {
	trimmed := strings.TrimRight(s, "\r\n")
	if trimmed != s {
		if _, err := os.Lstat(s); err == nil {
			return s
		}
	}
	return trimmed
}

// commaList rewrites "a, b", "a b" and an item on each line as "a,b". Empty items stay, to be refused,
// unless the flag skips them.
func commaList(f *pflag.Flag, s string) string {
	separator := `\s*,\s*|\s+`
	switch {
	case strings.Contains(s, `"`):
		return quotedList(strings.TrimSpace(s))
	case Has(f, SpacesInItems):
		separator = `\s*[,\r\n]\s*`
	case Has(f, SkipsEmptyItems):
		s, separator = strings.Trim(s, ", \t\r\n"), `[\s,]+`
	}
	return regexp.MustCompile(separator).ReplaceAllString(strings.TrimSpace(s), ",")
}

// plainBool rewrites yes, no, on and off for a flag that takes true or false.
func plainBool(s string) string {
	switch word := strings.ToLower(strings.TrimSpace(s)); word {
	case "true", "yes", "on":
		return "true"
	case "false", "no", "off":
		return "false"
	}
	return strings.TrimRight(s, "\r\n")
}

// plainNumber rewrites the YAML numbers 10000.0 and 1e+06 in digits, without rounding.
func plainNumber(s string) string {
	if regexp.MustCompile(`^(0|[1-9]\d{0,30})(\.\d{1,30})?([eE][+-]?\d\d?)?$`).MatchString(s) {
		if n, ok := new(big.Rat).SetString(s); ok && n.IsInt() {
			return n.Num().String()
		}
	}
	return s
}
