package options

import (
	"math/big"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Flag values come from people, from templates, and from files saved on Windows. So they may have stray line endings,
// spaces or capital letters. The functions in this file normalize such spellings. None of them makes a value empty,
// because an empty value may mean "left out" or "all names".

// AcceptSpellings wraps the string and list flags of cmd and its subcommands, so that they normalize their values,
// whether those come from the command line, the environment or the configuration file.
func AcceptSpellings(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		// Choose the cleaning function by the flag's type. A stringArray flag takes one item each time it is given,
		// and a stringSlice flag takes a list. Other types have no function, and are left alone.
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
			f.DefValue = "" // keeps the help from printing "(default [])"
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		AcceptSpellings(sub)
	}
}

// cleaned is a flag value that passes its input through clean before setting it. If clean returns "", the original
// input is used.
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

// withoutLineEnd removes trailing line breaks from s, unless a file has exactly the name s. A node whose data
// directory was created with a line break in its name must still find that directory.
func withoutLineEnd(s string) string {
	trimmed := strings.TrimRight(s, "\r\n")
	if trimmed != s {
		if _, err := os.Lstat(s); err == nil {
			return s
		}
	}
	return trimmed
}

// commaList rewrites a list that is separated by commas, spaces or line breaks in the form "a,b". It keeps empty
// items, so that the subcommand can refuse them, unless the flag has the trait SkipsEmptyItems.
func commaList(f *pflag.Flag, s string) string {
	separator := `\s*,\s*|\s+` // a comma with any white space around it, or white space alone
	switch {
	case strings.Contains(s, `"`):
		return quotedListAsCSV(strings.TrimSpace(s))
	case Has(f, SpacesInItems): // only commas and line breaks separate items
		separator = `\s*[,\r\n]\s*`
	case Has(f, SkipsEmptyItems): // any run of commas and white space is one separator
		s, separator = strings.Trim(s, ", \t\r\n"), `[\s,]+`
	}
	return regexp.MustCompile(separator).ReplaceAllString(strings.TrimSpace(s), ",")
}

// normalizeBool converts yes, no, on and off, in any letter case, to "true" or "false". It leaves other text for the
// flag to parse, without trailing line breaks.
func normalizeBool(s string) string {
	switch word := strings.ToLower(strings.TrimSpace(s)); word {
	case "true", "yes", "on":
		return "true"
	case "false", "no", "off":
		return "false"
	}
	return strings.TrimRight(s, "\r\n")
}

// floatToDigits rewrites a YAML float that is a whole number, such as 10000.0 or 1e+06, in plain digits. It never
// rounds: any other text is returned unchanged.
func floatToDigits(s string) string {
	// Accept only a decimal number without a sign, with an optional fraction and exponent, each of a limited length.
	if regexp.MustCompile(`^(0|[1-9]\d{0,30})(\.\d{1,30})?([eE][+-]?\d\d?)?$`).MatchString(s) {
		if n, ok := new(big.Rat).SetString(s); ok && n.IsInt() {
			return n.Num().String()
		}
	}
	return s
}
