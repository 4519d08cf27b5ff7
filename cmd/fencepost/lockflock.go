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

// People bring command lines from flock(1). lock refuses them, and says what to write instead.

func checkLockArguments(cmd *cobra.Command, args []string) error {
	const form = "lock takes a name, then --, then the command"
	switch {
	case cmd.ArgsLenAtDash() == 1 && len(args) >= 2:
		return nil
	case cmd.ArgsLenAtDash() < 0 && len(args) == 2 && strings.ContainsAny(args[1], " \t\n|&;<>$`"):
		return fmt.Errorf("%s. It runs no shell, so write -- sh -c %s", form, display.Quoted(args[1]))
	}
	return errors.New(form + ": fencepost lock nightly -- ./backup.sh --full")
}

// explainFlockFlag is lock's handler of flag errors. It leaves all but flock's flags to the parent's handler.
func explainFlockFlag(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if advice := flockAdvice(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName())); advice != "" {
			// DashHint reminds the user that an argument which begins with a dash goes after "--".
			return exit.UsageError(fmt.Errorf("%w: %s%s", err, advice, options.DashHint))
		}
	}
	return cmd.Parent().FlagErrorFunc()(cmd, err)
}

// flockAdvice says what replaces a flag of flock, given without its dashes. For other flags it returns "".
func flockAdvice(flag string) string {
	switch strings.TrimRight(flag, "0123456789.") { // the value in -w5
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
