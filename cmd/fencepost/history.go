package main

import (
	"context"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/options"
)

func newHistoryCommand(env *environment) *cobra.Command {
	var query client.Past // selects the part of the history to show; the flags below fill it
	c := &cobra.Command{
		Use:   "history NAME",
		Short: "Show who held a lease, how each ended, and its refused writes",
		Long: `Show who held a lease, how each ended, and its refused writes: those with its tokens, and
those to its keys. With the name of a key, it shows the refused writes to that key.

At least the last 20 of each are kept for a week. A line that begins with "Gap" says what
may be missing. Times are local, by the clock of the node that led then.

  fencepost history nightly-report --since 12h`,
		Args: arguments(1, "NAME"),
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			// With --since but no --limit, ask for as many records as the API allows, instead of its default.
			if query.Limit == 0 && !query.Since.IsZero() {
				query.Limit = maxPageSize
			}
			h, err := c.History(ctx, args[0], query)
			switch {
			case err != nil:
				return err
			case env.output == outputJSON:
				return env.printJSON(h)
			}
			return display.History(env.stdout, h)
		}),
	}
	options.Since(c.Flags(), &query.Since, "since", "leave out what ended before")
	options.Number(c.Flags(), &query.Limit, "limit", 1, maxPageSize, "at most so many holders, and refused writes (default 100; with --since, 1000)")
	c.Flags().BoolVar(&query.Stale, "stale", false, "let a node answer that may be behind, or has no leader")
	return options.DeclareCommand(c, options.LeaseArgument)
}
