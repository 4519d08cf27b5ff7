package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/httpapi/wire"
)

func newWatchCommand(env *environment) *cobra.Command {
	var watch client.Watch
	c := &cobra.Command{
		Use:   "watch",
		Short: "Print what happens to leases and keys, as it happens",
		Long: `Print what happens to leases and keys, as it happens, until you press Ctrl-C.

If a node fails, the command reconnects to another one, without missing or repeating
events. It gives up after --timeout without any node. It exits with 1 if it has missed
events that have been deleted. With -o json each line is one event:

  fencepost watch --kind refused -o json | jq .key

--since begins in the past, as far as the node's newest events reach, and warns if that
is not far enough. --no-follow stops at the present:

  fencepost watch --prefix jobs/ --since 10m --no-follow

The first column is when it happened, by the clock of the node that led then.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, kind := range watch.Kinds {
				if kind != wire.WatchLease && kind != wire.WatchKV && kind != wire.WatchRefused {
					return exit.UsageError(fmt.Errorf("--kind %q is none of lease, kv, refused", kind))
				}
			}
			if watch.From != 0 && !watch.Since.IsZero() {
				return exit.UsageError(errors.New("--from and --since both say where to begin: give one of them"))
			}
			// --no-follow (UntilNow) without a starting point prints all events that the node still has, so begin in
			// 1970.
			if watch.UntilNow && watch.From == 0 && watch.Since.IsZero() {
				watch.Since = time.Unix(0, 0)
			}
			c, err := env.newClient(client.WithConnectTimeout(env.connectTimeout))
			if err != nil {
				return err
			}
			defer c.Close()
			watch.Patience = env.timeout // how long the watch may be disconnected before it fails
			if !watch.UntilNow {
				// Begun is called once, when the watch is connected.
				watch.Begun = func() { fmt.Fprintln(env.stderr, "watching; Ctrl-C ends it") }
			}
			for e, err := range c.Watch(cmd.Context(), watch) {
				// Ctrl-C is the normal way to stop an endless watch. With --no-follow, it cuts the output short, and
				// is an error.
				if cmd.Context().Err() != nil && !watch.UntilNow {
					return nil
				}
				if err != nil {
					return err
				}
				if err := printEvent(env, e); err != nil {
					return fmt.Errorf("print an event: %w", err)
				}
			}
			return nil
		},
	}
	f := c.Flags()
	f.StringVar(&watch.Prefix, "prefix", "", "only leases and keys whose name begins so")
	options.Declare(f, "prefix", options.HandlesEmpty)
	f.StringSliceVar(&watch.Kinds, "kind", nil, "only these, separated by commas: lease, kv, refused")
	options.DeclareChoices(f, "kind", wire.WatchLease, wire.WatchKV, wire.WatchRefused)
	options.Number(f, &watch.From, "from", 0, wire.MaxNumber, "first index to see (default: from now on)")
	options.Since(f, &watch.Since, "since", "begin in the past")
	f.BoolVar(&watch.UntilNow, "no-follow", false, "stop at the present; without --since or --from, print all events that are kept")
	f.BoolVar(&watch.Renewals, "renewals", false, "also show renewals (there are many)")
	return c
}

// printEvent prints an event as one line of text or JSON. A gap event means that older events are no longer kept. It
// causes a warning, and appears on stdout only with -o json.
func printEvent(env *environment, e *client.Event) error {
	line := string(e.Raw) // the event's JSON, as the node sent it
	if e.Kind == wire.EventGap {
		env.warn("events up to index %d (%s) are not kept any more; 'fencepost history NAME' reaches further back", e.Index, display.Time(e.Time))
		if env.output == outputText {
			return nil
		}
	}
	if env.output == outputText {
		// An event names either a lease (Name) or a key (Key).
		line = display.Printable(fmt.Sprintf("%-19s  %-8d %-9s %s%s", display.Time(e.Time), e.Index, e.Kind, e.Name+e.Key, display.EventDetails(&e.Event)))
	}
	_, err := fmt.Fprintln(env.stdout, line)
	return err
}
