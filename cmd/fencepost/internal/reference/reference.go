// Package reference generates the reference page of the subcommands from their help texts and flags. Only 'make docs'
// and tests use it: it is not linked into the fencepost program.
package reference

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/scripts/testkit/markdown"
)

// Path is the page's file, relative to the top of the repository.
const Path = "docs/reference/commands.md"

// Page returns the page in Markdown. It describes all commands below root, with their flags.
func Page(root *cobra.Command) string {
	root.InitDefaultCompletionCmd()                                   // adds cobra's 'completion' command, so that it is listed too
	p := markdown.New("Commands", "cmd/fencepost/internal/reference") // the second argument names the generator in the page's header
	p.Text("A flag can also come from [the environment or a file](../guide/options.md), unless its description says otherwise. See also the [global flags](#global-flags) and [exit codes](#exit-codes).")
	commands := visibleCommands(root)
	p.Table("command", "purpose")
	for _, c := range commands {
		// Link each command to its heading below.
		p.Row(fmt.Sprintf("[`%s`](#%s)", c.CommandPath(), strings.ReplaceAll(c.CommandPath(), " ", "-")), c.Short)
	}
	p.Text("## Global flags")
	listFlags(p, root.PersistentFlags())
	p.Text("## Exit codes")
	p.Code("text", exit.Help)
	for _, c := range commands {
		p.Text("## " + c.CommandPath())
		// help becomes a code block: the usage line, the long help, and examples. Without a long help, the short one
		// is printed above the block.
		help := c.UseLine()
		if c.HasAvailableSubCommands() {
			help = c.CommandPath() + " COMMAND"
		}
		if c.Long == "" {
			p.Text(c.Short + ".")
		} else {
			help += "\n\n" + c.Long
		}
		if c.Example != "" {
			help += "\n\nExamples:\n" + c.Example
		}
		p.Code("text", help)
		listFlags(p, c.LocalFlags())
	}
	return p.String()
}

// visibleCommands returns all commands below parent that the help shows, each followed by its own subcommands.
func visibleCommands(parent *cobra.Command) (all []*cobra.Command) {
	for _, c := range parent.Commands() {
		if !c.IsAvailableCommand() {
			continue
		}
		all = append(all, c)
		if c.Name() != "completion" { // skip the subcommands that cobra generates, one for each shell
			all = append(all, visibleCommands(c)...)
		}
	}
	return all
}

// listFlags adds a table of flags to the page. For a number or a duration, the column "value" has the allowed range.
func listFlags(p *markdown.Page, flags *pflag.FlagSet) {
	if !flags.HasAvailableFlags() {
		return
	}
	p.Table("flag", "value", "default", "meaning")
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		name := "`--" + f.Name + "`"
		if f.Shorthand != "" {
			name += ", `-" + f.Shorthand + "`"
		}
		valueColumn, usage := pflag.UnquoteUsage(f) // at first the name of the flag's type, such as "string"
		// options.Limited is the value of a flag that accepts only a range.
		switch v := f.Value.(type) {
		case *options.Limited[int]:
			valueColumn = fmt.Sprint(v.Least, " to ", v.Most)
		case *options.Limited[uint64]:
			valueColumn = fmt.Sprint(v.Least, " to ", v.Most)
		case *options.Limited[time.Duration]:
			valueColumn = fmt.Sprint(v.Least, " to ", v.Most)
		}
		// Shorten the column "value": 24h0m0s becomes 24h, and the two huge limits become powers of two.
		abbreviate := strings.NewReplacer("h0m0s", "h", "m0s", "m", "2147483647", "2^31-1", "9007199254740991", "2^53-1", "stringArray", "string, repeatable")
		var defaultValue string
		// Show no default if it is empty, an empty list ("[]"), or false.
		if d := strings.Trim(f.DefValue, "[]"); d != "" && d != "false" {
			defaultValue = "`" + d + "`"
		}
		p.Row(name, abbreviate.Replace(valueColumn), defaultValue, usage)
	})
}
