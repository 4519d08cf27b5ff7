package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cluster/recovery"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

func newRecoverCommand(env *environment) *cobra.Command {
	var dir string
	var o recovery.Options
	var yes bool
	c := &cobra.Command{
		Use:   "recover --data-dir DIR",
		Short: "Make a new cluster from one surviving node, after losing a majority for good",
		Long: `Make a new cluster from one surviving node, after losing a majority for good.

This is the last resort: writes that this node does not have are lost. Before you run it:

  1. Stop all nodes that are left, and block those that you can't stop.
  2. Choose the one with the newest log ('fencepost debug log' shows the last entry).
  3. Copy its data directory.

docs/operations/recovery.md has every step. Afterwards:

  - All keys of that node are there.
  - All leases are over. Each name stays blocked until its last holder's time is up,
    or an admin runs 'fencepost unblock'.
  - Old tokens are refused, and new tokens are greater than any old one.
  - The other nodes have to be wiped. Then they join as new members.

The command shows what it is going to do and asks for confirmation. If it is interrupted,
run it again.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return exit.UsageError(errors.New("--data-dir is missing: the data directory of the surviving node; the systemd unit uses /var/lib/fencepost"))
			}
			if env.output == outputJSON && !yes {
				return exit.UsageError(errors.New("-o json can't ask for confirmation: add --yes"))
			}
			r, err := recovery.Open(dir, o)
			if errors.Is(err, recovery.ErrRemoved) {
				return fmt.Errorf("%w; take another node's directory, or add --removed", err)
			}
			if errors.Is(err, fsm.ErrJumpUnconfirmed) {
				return fmt.Errorf("%w; if that is right, add --confirm-jump", err)
			}
			if err != nil {
				return err
			}
			return errors.Join(recoverFrom(cmd.Context(), env, r, dir, yes), r.Close())
		},
	}
	f := c.Flags()
	f.StringVar(&dir, "data-dir", "", "data directory of the surviving node")
	options.Declare(f, "data-dir", options.Directory)
	options.Number(f, &o.Above, "above", 0, wire.MaxNumber, "make all new tokens greater than this; needed if a database or another system has seen a greater token than the floor shown")
	f.BoolVar(&o.ConfirmJump, "confirm-jump", false, "allow a jump that uses up more than half of all tokens, because of --above or the clock")
	f.BoolVar(&o.Removed, "removed", false, "take the directory of a node that was removed from the cluster, if there is no other")
	f.BoolVar(&yes, "yes", false, "do not ask")
	notOnWindows(c, "lock and sync a data directory")
	return options.DeclareCommand(c, options.Local)
}

func recoverFrom(ctx context.Context, env *environment, r *recovery.Recovery, dir string, yes bool) error {
	report := r.Report()
	if !report.Finished {
		if env.output == outputText {
			printRecovery(env.stdout, &report)
		}
		if !yes && !confirmed(ctx, env) {
			return errors.New("not recovered, and nothing was changed: the answer was not yes")
		}
		if err := r.Commit(); err != nil {
			return fmt.Errorf("recover %s: %w (it is what it was or what it becomes: run this again)", dir, err)
		}
	}
	if env.output == outputJSON {
		return env.printJSON(report)
	}
	if report.Finished {
		fmt.Fprintln(env.stdout, "An earlier recovery of this directory was interrupted; it is finished now.")
		printRecovery(env.stdout, &report)
	}
	printAfterRecovery(env.stdout, &report, dir)
	return nil
}

func printRecovery(w io.Writer, r *recovery.Report) {
	fmt.Fprintf(w, "node                 %s, which was %s of cluster %s\n", r.Node, r.FormerID, r.FormerClusterID)
	fmt.Fprintf(w, "becomes              %s of cluster %s\n", r.ID, r.ClusterID)
	fmt.Fprintf(w, "recovered to         index %d\n", r.RecoveredTo)
	if r.Committed < r.RecoveredTo {
		fmt.Fprintf(w, "surely committed to  index %d; later entries are kept, although they may not have been committed\n", r.Committed)
	}
	if r.Ignored > 0 {
		fmt.Fprintf(w, "left out             %d entries that surely were not committed\n", r.Ignored)
	}
	if r.Tail != "" {
		fmt.Fprintf(w, "warning              %s\n", r.Tail)
	}
	if r.Copy != "" {
		fmt.Fprintf(w, "warning              this directory is a copy, and may lack writes that the node has: %s\n", r.Copy)
	}
	fmt.Fprintf(w, "floor                %d: tokens up to it are refused on every key, new ones are greater\n", r.Floor)
	fmt.Fprintf(w, "contents             %d keys; %d leases were held\n", r.Keys, r.Held)
	fmt.Fprintf(w, "\nWhat other nodes acknowledged after index %d is lost.\n", r.RecoveredTo)
	fmt.Fprintf(w, "Former holders may keep working for up to %s from now", display.Millis(r.LongestTTLMS))
	if r.LongestGraceMS > 0 {
		fmt.Fprintf(w, ", and asked for graces of up to %s", display.Millis(r.LongestGraceMS))
	}
	fmt.Fprint(w, ";\nlonger if a lease with a longer TTL was granted in what is lost. Leases of which this\nnode knows are kept from others for that time. Before others use what checks no token\nand was leased in what is lost, wait for it.\n")
	fmt.Fprint(w, recoveryWarning)
}

const recoveryWarning = `
WARNING: starting this node at its usual address can stop a cluster that still works. Its
former members may stop serving when they find it there. Don't rely on that: you must still stop
or block all old nodes. For a drill, recover a copy, and start it at other addresses, without
the node's usual configuration: see docs/operations/recovery.md#rehearse-a-recovery.
`

func printAfterRecovery(w io.Writer, r *recovery.Report, dir string) {
	fmt.Fprintf(w, "\nRecovered. %s/recovery.json keeps what is said above.\n", strings.TrimSuffix(dir, "/"))
	fmt.Fprintln(w, "For a drill or a backup of a copy, skip these steps: they replace the real cluster.")
	fmt.Fprintf(w, "1. Start %s as before. It is a cluster of one.\n", r.Node)
	others := cmp.Or(strings.Join(r.Others, " and "), "the former nodes")
	fmt.Fprintf(w, "2. Wipe the data directories of %s before you start them: they join as new members.\n", others)
	fmt.Fprintln(w, "   Two that were started without it would be a cluster of their own, with the old tokens.")
	fmt.Fprintln(w, "3. 'fencepost cluster status' shows all of them as voters when they have caught up.")
	if r.Held > 0 {
		fmt.Fprintln(w, "4. Once the former holders have stopped, 'fencepost unblock --all' frees their names early.")
	}
}

func newUnblockCommand(env *environment) *cobra.Command {
	var q client.UnblockRequest
	var yes bool
	c := &cobra.Command{
		Use: "unblock NAME | --all", Short: "Free names that leases from before a restore or recovery still block",
		Long: `Free names that leases from before a restore or recovery still block. It needs an admin.

A restore or recovery ends all leases, but their holders may not have noticed. So each
name stays blocked until its lease would have ended. This command ends that wait, and
waiters get the lease in order. It never ends a lease that was granted since.

` + unblockRisk + `

The command lists the names with their former holders, and asks for confirmation.
It exits with 1 if NAME is not blocked. The leader writes what was freed to its audit log.
That log lists the first 1,000 names. Watchers see the event released, with the reason restored.`,
		Args: arguments(0, "NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name = strings.Join(args, "")
			switch {
			case q.All == (len(args) == 1), !q.All && q.Name == "":
				return exit.UsageError(errors.New("give either the NAME of one lease, or --all"))
			case env.output == outputJSON && !yes && !q.DryRun:
				return exit.UsageError(errors.New("-o json can't ask for confirmation: add --yes"))
			case !yes && !q.DryRun:
				if found, err := unblock(cmd, env, client.UnblockRequest{Name: q.Name, All: q.All, DryRun: true}); err != nil || found == 0 {
					return err
				}
				fmt.Fprintln(env.stdout, "\n"+unblockRisk)
				if !confirmed(cmd.Context(), env) {
					return errors.New("nothing was changed: the answer was not yes")
				}
			}
			_, err := unblock(cmd, env, q)
			return err
		},
	}
	f := c.Flags()
	f.BoolVar(&q.All, "all", false, "free every name that is blocked")
	f.BoolVar(&q.DryRun, "dry-run", false, "only list what is blocked")
	options.Declare(f, "dry-run", options.Check)
	f.BoolVar(&yes, "yes", false, "do not ask")
	return options.DeclareCommand(c, options.LeaseArgument)
}

const unblockRisk = `Make sure that the former holders have stopped. Their tokens are refused, but one that
still runs could work beside the new holder on anything that doesn't check tokens.`

// unblock makes one call, and prints its answer. It has a timeout of its own, since a person may take long to confirm.
func unblock(cmd *cobra.Command, env *environment, q client.UnblockRequest) (count uint64, err error) {
	err = env.connected(func(ctx context.Context, c *client.Client, _ []string) error {
		r, err := c.Unblock(ctx, q)
		if err != nil {
			return err
		}
		if count = r.Count; count == 0 {
			none := "no lease from before a restore or recovery blocks " + cmp.Or(q.Name, "any name")
			if !q.All { // like a release without effect: the name may be misspelt, or held since
				return errors.New(none + ": 'fencepost leases' shows who holds what")
			}
			return env.printf(r, "%s\n", none)
		}
		rows := [][]string{{"NAME", "FORMER HOLDER", "TIME LEFT"}}
		for _, l := range r.Leases {
			rows = append(rows, []string{l.Name, l.Holder, display.Millis(l.BlockedMS)})
		}
		if err := env.table(r, rows...); err != nil || env.output == outputJSON {
			return err
		}
		if q.DryRun {
			return env.printf(nil, "%d blocked\n", count)
		}
		return env.printf(nil, "%d unblocked\n", count)
	})(cmd, nil)
	return count, err
}

// blockedHint is the end of the message of a release that had no effect. It is empty unless a restore is the cause.
func blockedHint(ctx context.Context, c *client.Client, name string) string {
	if l, err := c.GetLease(ctx, name); err == nil && l.Blocked {
		return fmt.Sprintf(": a lease from before a restore or recovery blocks it for another %s. An admin can end that with: fencepost unblock %s", display.Millis(l.GraceMS), display.Quoted(name))
	}
	return ""
}
