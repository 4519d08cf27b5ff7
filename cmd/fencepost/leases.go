package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/lastruns"
	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/httpapi/wire"
)

// This file defines the subcommands acquire, renew, release and leases.
//
// A restore or recovery ends all leases, but their holders may not have noticed. So each of those names is "blocked":
// nobody can acquire it until its lease would have expired.

// defaultTTL is the default of --ttl for 'acquire' and 'lock'.
const defaultTTL = 10 * time.Second

// cancelTimeout is how long 'acquire' tries to cancel its request after it was interrupted.
const cancelTimeout = 2 * time.Second

func newAcquireCommand(env *environment) *cobra.Command {
	claim := lock.Claim{TTL: defaultTTL}
	var metadata map[string]string
	c := &cobra.Command{
		Use: "acquire NAME", SuggestFor: []string{"grant", "lease"},
		Short: "Acquire a lease and print its token",
		Long: `Acquire a lease and print its token.

The lease expires after --ttl unless you renew it. ('fencepost lock' renews it for you.)
With -o token, only the token is printed:

  T=$(fencepost acquire nightly-job --ttl 30s -o token) &&
    fencepost kv put report done --token "$T"`,
		Args:        arguments(1, "NAME"),
		Annotations: map[string]string{extraFormatsKey: outputToken},
		RunE: func(cmd *cobra.Command, args []string) error {
			c, ctx, done, err := env.connect(cmd.Context(), claim.Wait) // the deadline is --wait plus --timeout
			if err != nil {
				return err
			}
			defer done()
			claim.Holder = cmp.Or(claim.Holder, defaultHolder())
			// Warn if this runs inside a 'fencepost lock' that holds the same lease, and would have to wait for it.
			lock.WarnIfNested(ctx, env.stderr, c, args[0], claim)
			// If the wait takes more than a moment, show on stderr who holds the lease.
			stopReporting := lock.TellWaiting(ctx, env.stderr, c, args[0], claim.Wait)
			// Grant acquires the lease, and does not renew it in the background.
			grant, err := c.Grant(ctx, args[0], append(claim.Options(), client.Metadata(metadata))...)
			stopReporting()
			// A signal has interrupted the acquire. Cancel it, unless the user gave an idempotency key, with which
			// the command can be repeated to learn its outcome.
			if err != nil && env.idempotencyKey == "" && cmd.Context().Err() != nil {
				return cancelAcquire(cmd.Context(), c, args[0], err)
			}
			if err != nil {
				return err
			}
			if env.output == outputToken {
				_, err := fmt.Fprintf(env.stdout, "%d\n", grant.Token)
				return err
			}
			return env.printTable(grant.Acquired,
				[]string{"NAME", "TOKEN", "HOLDER", "EXPIRES IN", "PREVIOUS TOKEN"},
				[]string{grant.Name, number(grant.Token), grant.Holder, display.Millis(grant.ExpiresInMS), numberOrDash(grant.PreviousToken)},
			)
		},
	}
	addClaimFlags(c.Flags(), &claim)
	c.Flags().StringVar(&claim.Holder, "holder", "", "who holds the lease, for others to see (default user@host)")
	options.Pairs(c.Flags(), &metadata, "metadata", "shown with the lease; for several pairs, repeat the flag, or put commas between them")
	addIdempotencyKeyFlag(c, env)
	return options.DeclareCommand(c, options.LeaseArgument, options.QueuesMessages)
}

// cancelAcquire cancels an interrupted acquire whose outcome is unknown, because nobody would use the lease if it
// were granted. err is the acquire's error. It is returned unchanged if the outcome is known, or if the cancellation
// fails.
func cancelAcquire(ctx context.Context, c *client.Client, name string, err error) error {
	var outcome *client.OutcomeError
	if !errors.As(err, &outcome) || !outcome.Unknown {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()
	// Cancel finds the acquire by its idempotency key, outcome.Key.
	if _, cancelErr := c.Cancel(ctx, name, outcome.Key); cancelErr != nil {
		return err
	}
	return fmt.Errorf("interrupted: acquire %s was cancelled", name)
}

func newRenewCommand(env *environment) *cobra.Command {
	var token uint64
	var ttl time.Duration
	c := &cobra.Command{
		Use: "renew NAME --token N", Short: "Renew a lease that you hold", Args: arguments(1, "NAME"),
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			if err := needToken(token); err != nil {
				return err
			}
			r, err := c.Renew(ctx, args[0], token, ttl)
			if err != nil {
				return err
			}
			return env.printTable(r.Renewed, []string{"NAME", "TOKEN", "EXPIRES IN"}, []string{r.Name, number(r.Token), display.Millis(r.ExpiresInMS)})
		}),
	}
	addTTLFlag(c.Flags(), &ttl, "new TTL; it never shortens the time that is left (default: the TTL it had)")
	addTokenFlag(c.Flags(), &token)
	return options.DeclareCommand(c, options.LeaseArgument, options.QueuesMessages)
}

func newReleaseCommand(env *environment) *cobra.Command {
	var token uint64
	c := &cobra.Command{
		Use: "release NAME --token N", SuggestFor: []string{"unlock", "revoke"}, Short: "Release a lease", Args: arguments(1, "NAME"),
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			if err := needToken(token); err != nil {
				return err
			}
			released, err := c.Release(ctx, args[0], token)
			// A release without effect is an error. With -o json, the document is printed in that case, too. If the
			// name is blocked, blockedHint adds that to the error.
			if err == nil && (released || env.output == outputJSON) {
				err = env.printf(wire.Released{Released: released}, "released\n")
			}
			if err == nil && !released {
				return fmt.Errorf("token %d does not hold lease %s, so nothing was released%s", token, args[0], blockedHint(ctx, c, args[0]))
			}
			return err
		}),
	}
	addTokenFlag(c.Flags(), &token)
	addIdempotencyKeyFlag(c, env)
	return options.DeclareCommand(c, options.LeaseArgument, options.QueuesMessages)
}

func newLeasesCommand(env *environment) *cobra.Command {
	// reads adds --stale, and makes stale reads if that flag is given. It then keeps their lag, which is how far
	// behind the answering node may be: printLag prints the lag on stderr, and lagDocument adds it to the JSON.
	var reads storeReader
	c := &cobra.Command{
		Use: "leases [PREFIX | NAME]", Short: "List leases: who holds them, and which ended recently", Args: arguments(0, "PREFIX"),
		Long: `List leases: who holds them, and which ended recently.

With an argument, it lists the leases whose names begin with it. If one has exactly that
name, the metadata of its holders follow, and its first 100 waiters in the order in which
they will get the lease.

If jobs run once under that name ('fencepost lock --once-per'), the last run of each follows,
even if the lease has long ended. You see up to 1,000 jobs whose keys you may read. A run is:

  succeeded
  running
  unfinished  no success is recorded: it has failed, unless you may not see that it is running
  started     with --at-most-once, however it has ended

'fencepost jobs' lists all such jobs. With --stale, the runs are left out.`,
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			all, err := allPages("leases", args, func(p client.Page) ([]wire.Lease, string, error) {
				page, err := reads.leases(ctx, c, p)
				if err != nil {
					return nil, "", err
				}
				return page.Leases, page.Next, nil
			})
			name := strings.Join(args, "") // "" if there is no argument
			// The user may not read the lease. But the records of its jobs are keys, which the user may be allowed to
			// read: show the last runs from those.
			if isForbidden(err) && name != "" && !reads.stale {
				return env.printOnlyRuns(ctx, c, name, err)
			}
			if err != nil {
				return err
			}
			// If a lease has exactly the given name, it sorts first, and its details are printed after the table.
			exactMatch := len(args) == 1 && len(all) > 0 && all[0].Name == args[0]
			if exactMatch && all[0].QueueLength > 0 {
				if all[0], err = reads.withWaiters(ctx, c, all[0]); err != nil {
					return err
				}
			}
			// Without an exact match, use an empty lease of that name. It has no details to print, but jobs may have
			// run under it.
			lease := &wire.Lease{Name: name}
			if exactMatch {
				lease = &all[0]
			}
			reads.printLag(env)
			var runs []lastruns.Run
			if !reads.stale {
				// The last argument limits the search to keys that begin with name.
				runs = env.lastRuns(ctx, c, lease, name)
			}
			if len(all) == 0 && len(runs) == 0 {
				fmt.Fprintf(env.stderr, "No lease on record begins with %q.\n", name)
			}
			if slices.ContainsFunc(all, func(l wire.Lease) bool { return l.Blocked }) {
				fmt.Fprintln(env.stderr, "blocked: by a lease from before a restore or recovery. See 'fencepost unblock --help'.")
			}
			err = env.printTable(struct {
				leasesDocument
				lagDocument // the fields of both embedded structs form one JSON object
			}{leasesDocument{all, runs}, reads.lagDocument}, leaseRows(all)...)
			if err != nil || env.output == outputJSON {
				return err
			}
			if err := display.LeaseDetails(env.stdout, lease); err != nil {
				return err
			}
			return lastruns.Print(env.stdout, name, runs)
		}),
	}
	reads.register(c)
	return options.DeclareCommand(c, options.LeaseArgument, options.PrefixArgument)
}

// withWaiters fetches the lease listed once more, by its name, because the API's list leaves out the waiters.
func (r *storeReader) withWaiters(ctx context.Context, c *client.Client, listed wire.Lease) (wire.Lease, error) {
	l, err := r.lease(ctx, c, listed.Name)
	if err != nil {
		return listed, err
	}
	return *l, nil
}

// leaseRows returns the table of 'fencepost leases': a header, a row for each holder, and a row for each lease that
// is not held.
func leaseRows(leases []wire.Lease) [][]string {
	rows := [][]string{{"NAME", "HELD", "HOLDER", "TOKEN", "EXPIRES IN", "TTL", "RENEWALS", "LAST TOKEN", "SLOTS", "QUEUE"}}
	for _, l := range leases {
		last, queue := numberOrDash(l.LastToken), number(l.QueueLength)
		if !l.Held {
			held := "no"
			if l.GraceMS > 0 { // nobody can acquire it yet: it is in its grace, or blocked
				held = "grace"
			}
			if l.Blocked {
				held = "blocked"
			}
			rows = append(rows, []string{l.Name, held, "-", "-", "-", "-", "-", last, "0/" + number(l.Slots), queue})
		}
		for _, h := range l.Holders {
			rows = append(rows, []string{
				l.Name, "yes", h.Holder, number(h.Token), display.Millis(h.ExpiresInMS), display.Millis(h.TTLMS), number(h.Renewals), last,
				number(h.Take) + "/" + number(l.Slots), queue,
			})
		}
	}
	return rows
}

// maxPageSize is the most items that the API returns in one page.
const maxPageSize = 1000

// allPages calls list for one page after another, and returns all items. args are the subcommand's arguments: either
// none, or the prefix to list. what names the items in an error.
func allPages[T any](what string, args []string, list func(client.Page) (items []T, next string, err error)) ([]T, error) {
	all := []T{} // not nil, so that an empty result is [] in JSON
	for p := (client.Page{Prefix: strings.Join(args, ""), Limit: maxPageSize}); ; {
		items, next, err := list(p)
		all = append(all, items...)
		if err != nil || next == "" {
			return all, err
		}
		// p.After is the name after which a page begins, so it must grow from page to page.
		if next <= p.After { // without this check, a faulty answer could cause an endless loop
			return nil, fmt.Errorf("list %s: page after %q goes back to %q", what, p.After, next)
		}
		p.After = next
	}
}

// defaultHolder returns user@host, with "unknown" for a part that can't be found. It must stay the same when the user
// repeats a command with --idempotency-key, because a different holder would make it a different request (P11).
func defaultHolder() string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = cmp.Or(u.Username, name)
	}
	host, _ := os.Hostname() // "" after an error
	return name + "@" + cmp.Or(host, "unknown")
}
