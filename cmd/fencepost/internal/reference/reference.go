// Package reference makes the reference page of the commands. The server does not link it.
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

// Path is where the page belongs, from the top of the repository.
const Path = "docs/reference/commands.md"

// Page describes all commands below root, with their flags.
func Page(root *cobra.Command) string {
	root.InitDefaultCompletionCmd()
	p := markdown.New("Commands", "cmd/fencepost/internal/reference")
	p.Text("Every flag can also come from [the environment or a file](../guide/options.md). See also the [global flags](#global-flags) and [exit codes](#exit-codes).")
	commands := visibleCommands(root)
	p.Table("command", "purpose")
	for _, c := range commands {
		p.Row(fmt.Sprintf("[`%s`](#%s)", c.CommandPath(), strings.ReplaceAll(c.CommandPath(), " ", "-")), c.Short)
	}
	p.Text("## Global flags")
	listFlags(p, root.PersistentFlags())
	p.Text("## Exit codes")
	p.Code("text", exit.Help)
	for _, c := range commands {
		p.Text("## " + c.CommandPath())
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

func visibleCommands(parent *cobra.Command) (all []*cobra.Command) {
	for _, c := range parent.Commands() {
		if !c.IsAvailableCommand() {
			continue
		}
		all = append(all, c)
		if c.Name() != "completion" { // its subcommands are cobra's, one for each shell
			all = append(all, visibleCommands(c)...)
		}
	}
	return all
}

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
		value, usage := pflag.UnquoteUsage(f)
		switch v := f.Value.(type) {
		case *options.Limited[int]:
			value = fmt.Sprint(v.Least, " to ", v.Most)
		case *options.Limited[uint64]:
			value = fmt.Sprint(v.Least, " to ", v.Most)
		case *options.Limited[time.Duration]:
			value = fmt.Sprint(v.Least, " to ", v.Most)
		}
		short := strings.NewReplacer("h0m0s", "h", "m0s", "m", "2147483647", "2^31-1", "9007199254740991", "2^53-1", "stringArray", "string, repeatable")
		var preset string
		if d := strings.Trim(f.DefValue, "[]"); d != "" && d != "false" {
			preset = "`" + d + "`"
		}
		p.Row(name, short.Replace(value), preset, usage)
	})
}
