package main

import (
	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
)

// declareRemaining has the declarations that do not yet stand beside their definitions.
func declareRemaining(root *cobra.Command) {
	find := func(path ...string) *cobra.Command {
		c, _, _ := root.Find(path)
		return c
	}
	lock := options.DeclareCommand(find("lock"), options.LeaseArgument, options.NoJSON)
	notOnWindows(lock, "stop the command when the lease is lost")
	warnOutsideLinux(lock, "the command outlives a fencepost that is killed, and processes that leave its group are not stopped: write with the token")
	for _, name := range []string{"conflict-exit-code", "once-per", "once-zone", "once-for", "at-most-once"} {
		options.Declare(lock.Flags(), name, options.Check)
	}
	options.Declare(lock.Flags(), "once-name", options.Check, options.HandlesEmpty)
	options.Declare(lock.Flags(), "fence", options.Check, options.HandlesEmpty, options.SpacesInItems)
	options.Declare(lock.Flags(), "fence-url", options.Check, options.HandlesEmpty)
	options.DeclareCommand(find("guard"), options.ObviouslyLocal, options.NoJSON)
	options.Declare(find("guard", "sql").Flags(), "protect", options.Check, options.SpacesInItems)
	options.DeclareChoices(find("guard", "sql").Flags(), "dialect", dialects()...)
	options.DeclareCommand(find("cluster", "remove"), options.NodeArgument)
	options.DeclareCommand(find("cluster", "transfer"), options.NodeArgument)
	options.Declare(find("cluster", "chart-hook").Flags(), "auth-file", options.File, options.Check, options.HandlesEmpty)
}
