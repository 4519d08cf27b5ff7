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
	options.DeclareCommand(find("cluster", "remove"), options.NodeArgument)
	options.DeclareCommand(find("cluster", "transfer"), options.NodeArgument)
}
