package options

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// maxSuggestions is the most names that an error suggests. If more names match, the misspelt word resembles none in
// particular, and nothing is suggested.
const maxSuggestions = 3

// didYouMeanFlag returns what to add to the error about an unknown flag, such as ": did you mean --ttl?", or "".
func didYouMeanFlag(cmd *cobra.Command, word string) string {
	return didYouMean(word, flagNames(cmd.Flags()), "--")
}

// didYouMeanKey is like didYouMeanFlag, for an unknown key in cmd's section of the configuration file. Such a key may
// have been meant as a flag or as a subcommand.
func didYouMeanKey(cmd *cobra.Command, word string) string {
	names := flagNames(cmd.LocalFlags())
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	return didYouMean(word, names, "")
}

func flagNames(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	return names
}

// didYouMean returns ": did you mean …?" with the names that begin with word, or else with those at the smallest edit
// distance from it. It puts dashes before each name. It returns "" if no name is close, or if too many are.
func didYouMean(word string, names []string, dashes string) string {
	// Cobra offers its spelling suggestions only for commands, so make a dummy command of each name.
	speller := &cobra.Command{}
	for _, name := range names {
		if name != word {
			speller.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
		}
	}
	var similar []string
	// Try 0 edits, then 1, then 2, and stop at the first distance that finds a name. Allow only one edit for every
	// three letters of word. At any distance, cobra also returns the names that begin with word.
	for distance := 0; len(similar) == 0 && distance <= min(2, len(word)/3); distance++ {
		speller.SuggestionsMinimumDistance = distance // despite its name, the greatest distance that cobra accepts
		similar = speller.SuggestionsFor(word)
	}
	if len(similar) == 0 || len(similar) > maxSuggestions {
		return ""
	}
	return ": did you mean " + dashes + strings.Join(similar, " or "+dashes) + "?"
}
