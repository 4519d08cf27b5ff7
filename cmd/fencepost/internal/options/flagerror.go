package options

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// DashHint is appended to an error about an argument that may have been mistaken for a flag.
const DashHint = " (an argument that begins with - goes after --)"

// IsWord reports whether text looks like the name of a flag, or like one of a flag's fixed values. An error message
// may quote such a word. It must not quote other text, which may be a secret.
func IsWord(text string) bool {
	return regexp.MustCompile(`^[A-Za-z][A-Za-z_-]{0,31}$`).MatchString(text)
}

// ExplainFlagError rewrites pflag's error about an unknown flag, and adds advice. It returns other errors unchanged.
//
// pflag quotes the whole argument. But that may be a secret that happens to begin with a dash, such as a private key
// in PEM. So the new error quotes the flag's name only if IsWord accepts it, and never a value.
func ExplainFlagError(cmd *cobra.Command, err error) error {
	const withoutQuote = "an argument is taken for an unknown flag" // a message that repeats none of the user's text
	if _, ok := errors.AsType[*pflag.InvalidSyntaxError](err); ok {
		return errors.New(withoutQuote + DashHint)
	}
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	shorthands := unknown.GetSpecifiedShortnames() // the text after a single dash, such as "ttl=5s" in -ttl=5s
	name, _, _ := strings.Cut(cmp.Or(shorthands, unknown.GetSpecifiedName()), "=")
	switch {
	case !IsWord(name):
		err = errors.New(withoutQuote)
	case shorthands != "": // pflag's own message would include any value after the "="
		err = fmt.Errorf("unknown shorthand flag: %q in -%s", name[0], name)
	}
	// The user typed a long flag with a single dash.
	if shorthands != "" && cmd.Flags().Lookup(name) != nil {
		return fmt.Errorf("%w: did you mean --%s with two dashes?", err, name)
	}
	return fmt.Errorf("%w%s%s", err, didYouMeanFlag(cmd, name), DashHint)
}
