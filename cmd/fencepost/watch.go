package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/httpapi/wire"
)

func newWatchCommand(env *environment) *cobra.Command {
	var w client.Watch
	c := &cobra.Command{
		Use:   "watch",
		Short: "Print what happens to leases and keys, as it happens",
		Long: `Print what happens to leases and keys, as it happens, until you press Ctrl-C.

If a node fails, the command reconnects to another one, without missing or repeating
events. It gives up after --timeout without any node. It exits with 1 if it has missed
events that have been deleted. With -o json each line is one event:

  fencepost watch --kind refused -o json | jq .key

The first column is when it happened, by the clock of the node that led then.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			for i, kind := range w.Kinds {
				if w.Kinds[i] = wire.CanonicalWatchKind(kind); w.Kinds[i] != kind {
					fmt.Fprintf(env.stderr, "--kind %s is deprecated: use --kind %s\n", kind, w.Kinds[i])
				} else if kind != wire.WatchLease && kind != wire.WatchKV && kind != wire.WatchRefused {
					return exit.UsageError(fmt.Errorf("--kind %q is none of lease, kv, refused", kind))
				}
			}
			c, err := env.client(client.WithConnectTimeout(env.patience))
			if err != nil {
				return err
			}
			defer c.Close()
			w.Patience = env.timeout
			w.Begun = func() { fmt.Fprintln(env.stderr, "watching; Ctrl-C ends it") }
			for e, err := range c.Watch(cmd.Context(), w) {
				if cmd.Context().Err() != nil {
					return nil // interrupted, which is how a watch ends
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
	f.StringVar(&w.Prefix, "prefix", "", "only leases and keys whose name begins so")
	f.StringSliceVar(&w.Kinds, "kind", nil, "only these, separated by commas: lease, kv, refused")
	options.Number(f, &w.From, "from", 0, wire.MaxNumber, "first index to see (default: from now on)")
	f.BoolVar(&w.Renewals, "renewals", false, "also show renewals (there are many)")
	return c
}

func printEvent(env *environment, e *client.Event) error {
	line := string(e.Raw)
	if env.output == outputText {
		at := "-" // from a node of an older version
		if t, err := time.Parse(time.RFC3339, e.Time); err == nil {
			at = t.Local().Format(time.DateTime)
		}
		line = fmt.Sprintf("%-19s  %-8d %-9s %s%s", at, e.Index, e.Kind, e.Name+e.Key, describe(&e.Event))
	}
	_, err := fmt.Fprintln(env.stdout, line)
	return err
}

// refusals says why a write was refused.
var refusals = map[string]string{
	wire.ReasonBelowWatermark: "the key has accepted a newer token",
	wire.ReasonNewerIssued:    "somebody else has acquired the lease since",
	wire.ReasonNotOnRecord:    "the lease ended some time ago",
	wire.ReasonNotHeld:        "the lease is not held any more",
	wire.ReasonWrongLease:     "the key belongs to another lease",
	"":                        "the token was never issued",
}

// describe is what a person wants to know of an event beside what it was about.
func describe(e *wire.Event) string {
	var parts []string
	say := func(when bool, format string, args ...any) {
		if when {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	switch e.Kind {
	case wire.EventGranted, wire.EventRenewed:
		say(true, "to %q, token %d", e.Holder, e.Token)
		say(e.TTLMS > 0, "for %s", display.Millis(e.TTLMS))
		say(e.Slots > 1, "%d of %d slots", e.Take, e.Slots)
		say(e.PreviousToken > 0, "before: %q, token %d", e.PreviousHolder, e.PreviousToken)
	case wire.EventReleased, wire.EventExpired:
		say(true, "by %q, token %d", e.PreviousHolder, e.PreviousToken)
		say(e.GraceMS > 0, "nobody is granted it for %s", display.Millis(e.GraceMS))
	case wire.EventQueued, wire.EventDequeued:
		say(true, "%q, ticket %d", e.Holder, e.Ticket)
	case wire.EventRefused:
		say(true, "a write with token %d", e.Token)
		say(e.Holder != "", "of %q", e.Holder)
		say(e.Principal != "", "by %s", e.Principal)
		say(true, "%s", refusals[e.Reason])
	case wire.EventMoved:
		say(e.Lease != "", "to lease %s", e.Lease)
		say(e.Lease == "", "open to all leases")
		say(true, "token %d", e.Token)
	case wire.EventPut, wire.EventDeleted, wire.EventFenced:
		say(e.Token > 0, "token %d", e.Token)
		say(e.Token == 0, "by prefix")
		say(e.Principal != "", "by %s", e.Principal)
		say(e.Version > 0, "version %d", e.Version)
	}
	say(e.QueueLength > 0, "%d waiting", e.QueueLength)
	if len(parts) == 0 {
		return ""
	}
	return "  " + strings.Join(parts, ", ")
}
