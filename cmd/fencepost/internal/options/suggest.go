package options

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// maxSuggestions is how many names still help. More mean that the word resembles none in particular.
const maxSuggestions = 3

// suggestFlag returns what to add to the error about an unknown flag, such as ": did you mean --ttl?", or "".
func suggestFlag(cmd *cobra.Command, word string) string {
	return suggest(word, flagNames(cmd.Flags()), "--")
}

// suggestKey does the same for an unknown key in a command's section of the file.
func suggestKey(cmd *cobra.Command, word string) string {
	names := flagNames(cmd.LocalFlags())
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	return suggest(word, names, "")
}

func flagNames(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	return names
}

// suggest offers the names that begin with a word, or else those that differ from it in the fewest letters.
func suggest(word string, names []string, dashes string) string {
	speller := &cobra.Command{} // Cobra offers its spelling suggestions only for commands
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
