package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
)

// Users often call 'fencepost lock' with the syntax of flock(1). The functions in this file refuse such command lines
// with an error that says what to write instead.

// checkLockArguments requires the form NAME -- CMD ARGS....
func checkLockArguments(cmd *cobra.Command, args []string) error {
	const form = "lock takes a name, then --, then the command"
	argsBeforeDash := cmd.ArgsLenAtDash()
	hasDash := argsBeforeDash >= 0
	switch {
	case argsBeforeDash == 1 && len(args) >= 2:
		return nil
	case !hasDash && len(args) == 2 && looksLikeShellLine(args[1]):
		return fmt.Errorf("%s. It runs no shell, so write -- sh -c %s", form, display.Quoted(args[1]))
	}
	return errors.New(form + ": fencepost lock nightly -- ./backup.sh --full")
}

func looksLikeShellLine(s string) bool { return strings.ContainsAny(s, " \t\n|&;<>$`") }

// explainFlockFlag handles lock's flag errors. If the unknown flag is one of flock's, it adds advice. It passes all
// other errors to the parent command's handler.
func explainFlockFlag(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		// The flag as typed is either the letters after one dash, or the name after two.
		if advice := flockAdvice(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName())); advice != "" {
			// DashHint reminds the user that an argument which begins with a dash goes after "--".
			return exit.UsageError(fmt.Errorf("%w: %s%s", err, advice, options.DashHint))
		}
	}
	return cmd.Parent().FlagErrorFunc()(cmd, err)
}

// flockAdvice says what replaces a flag of flock, given without its dashes. For other flags it returns "".
func flockAdvice(flag string) string {
	// Cut off a number that is attached to the flag, as in -w5. Short flags may be combined: "xn" is -x and -n.
	switch strings.TrimRight(flag, "0123456789.") {
	case "n", "xn", "nx", "en", "nb", "nonblock", "nonblocking":
		return "to fail at once if the lease is held, write --wait 0s"
	case "w", "xw":
		return "to limit the wait, write --wait with a unit, as in --wait 5s"
	case "c", "command":
		return "to run a command line in a shell, write -- sh -c '...'"
	case "E":
		return "to choose the exit code for a held lease, write --conflict-exit-code"
	case "x", "exclusive":
		return "a lease is exclusive by default, so leave this flag out"
	}
	return ""
}
