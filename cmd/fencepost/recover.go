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

// This file defines two subcommands for use after a disaster.
//
// 'fencepost recover' turns the data directory of one surviving node into a new cluster of one node. Package recovery
// does the work.
//
// A recovery or a restore ends all leases, but their holders may not have noticed. So each lease's name stays blocked
// until the lease would have expired. 'fencepost unblock' ends that wait early.
//
// Both a recovery and a restore raise the log's index far above all earlier fencing tokens, so that new tokens are
// greater. That is called the jump.

func newRecoverCommand(env *environment) *cobra.Command {
	var dir string
	var opts recovery.Options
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
			r, err := recovery.Open(dir, opts) // prepares the recovery, which r.Commit carries out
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
	options.Number(f, &opts.Above, "above", 0, wire.MaxNumber, "make all new tokens greater than this; needed if a database or another system has seen a greater token than the floor shown")
	f.BoolVar(&opts.ConfirmJump, "confirm-jump", false, "allow a jump that uses up more than half of all tokens, because of --above or the clock")
	f.BoolVar(&opts.Removed, "removed", false, "take the directory of a node that was removed from the cluster, if there is no other")
	f.BoolVar(&yes, "yes", false, "do not ask")
	notOnWindows(c, "lock and sync a data directory")
	return options.DeclareCommand(c, options.Local)
}

// recoverFrom shows what the recovery will do, asks for confirmation unless yes is set, commits the recovery, and
// prints the next steps. If report.Finished is set, recovery.Open has already completed an earlier, interrupted
// recovery, and recoverFrom only prints.
func recoverFrom(ctx context.Context, env *environment, r *recovery.Recovery, dir string, yes bool) error {
	report := r.Report()
	if !report.Finished {
		if env.output == outputText {
			printRecovery(env.stdout, &report)
		}
		if !yes && !askToConfirm(ctx, env) {
			return errors.New("not recovered, and nothing was changed: the answer was not yes")
		}
		// After an error, the directory is either unchanged or committed to the recovery. A second run continues from
		// both.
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

// printRecovery prints what the recovery keeps and what it loses.
func printRecovery(w io.Writer, r *recovery.Report) {
	fmt.Fprintf(w, "node                 %s, which was %s of cluster %s\n", r.Node, r.FormerID, r.FormerClusterID)
	fmt.Fprintf(w, "becomes              %s of cluster %s\n", r.ID, r.ClusterID)
	fmt.Fprintf(w, "recovered to         index %d\n", r.RecoveredTo)
	// RecoveredTo is the last entry of this node's log. Committed is the last one that is known to have been
	// committed.
	if r.Committed < r.RecoveredTo {
		fmt.Fprintf(w, "surely committed to  index %d; later entries are kept, although they may not have been committed\n", r.Committed)
	}
	if r.Ignored > 0 {
		fmt.Fprintf(w, "left out             %d entries that surely were not committed\n", r.Ignored)
	}
	if r.Tail != "" { // describes an unreadable record at the end of the log
		fmt.Fprintf(w, "warning              %s\n", r.Tail)
	}
	if r.Copy != "" { // says why the directory seems to be a copy of a member's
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

// printAfterRecovery prints the steps that the operator has to take next.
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
	var request client.UnblockRequest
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
			request.Name = strings.Join(args, "")
			mustAsk := !yes && !request.DryRun
			switch {
			case request.All && len(args) == 1, !request.All && request.Name == "":
				return exit.UsageError(errors.New("give either the NAME of one lease, or --all"))
			case env.output == outputJSON && mustAsk:
				return exit.UsageError(errors.New("-o json can't ask for confirmation: add --yes"))
			case mustAsk:
				preview := client.UnblockRequest{Name: request.Name, All: request.All, DryRun: true}
				if found, err := unblock(cmd, env, preview); err != nil || found == 0 {
					return err
				}
				fmt.Fprintln(env.stdout, "\n"+unblockRisk)
				if !askToConfirm(cmd.Context(), env) {
					return errors.New("nothing was changed: the answer was not yes")
				}
			}
			_, err := unblock(cmd, env, request)
			return err
		},
	}
	f := c.Flags()
	f.BoolVar(&request.All, "all", false, "free every name that is blocked")
	f.BoolVar(&request.DryRun, "dry-run", false, "only list what is blocked")
	options.Declare(f, "dry-run", options.SafetyCheck)
	f.BoolVar(&yes, "yes", false, "do not ask")
	return options.DeclareCommand(c, options.LeaseArgument)
}

const unblockRisk = `Make sure that the former holders have stopped. Their tokens are refused, but one that
still runs could work beside the new holder on anything that doesn't check tokens.`

// unblock sends one request, prints the answer, and returns how many names were unblocked, or in a dry run would be.
// Each call gets a new --timeout, because the user may take long to confirm between the dry run and the real request.
func unblock(cmd *cobra.Command, env *environment, request client.UnblockRequest) (count uint64, err error) {
	send := env.connected(func(ctx context.Context, c *client.Client, _ []string) error {
		answer, err := c.Unblock(ctx, request)
		if err != nil {
			return err
		}
		count = answer.Count
		if count == 0 {
			message := "no lease from before a restore or recovery blocks " + cmp.Or(request.Name, "any name")
			// For a single name this is an error, like a release without effect: the name may be misspelt, or
			// somebody may have acquired the lease since.
			if !request.All {
				return errors.New(message + ": 'fencepost leases' shows who holds what")
			}
			return env.printf(answer, "%s\n", message)
		}
		rows := [][]string{{"NAME", "FORMER HOLDER", "TIME LEFT"}}
		for _, l := range answer.Leases {
			rows = append(rows, []string{l.Name, l.Holder, display.Millis(l.BlockedMS)})
		}
		if err := env.printTable(answer, rows...); err != nil || env.output == outputJSON {
			return err
		}
		state := "unblocked"
		if request.DryRun {
			state = "blocked"
		}
		_, err = fmt.Fprintf(env.stdout, "%d %s\n", count, state)
		return err
	})
	err = send(cmd, nil)
	return count, err
}

// blockedHint returns a suffix for the error of a release that had no effect. The suffix is empty unless the name is
// blocked by a lease from before a restore or recovery.
func blockedHint(ctx context.Context, c *client.Client, name string) string {
	if l, err := c.GetLease(ctx, name); err == nil && l.Blocked {
		// For a blocked name, GraceMS is the time until the block ends.
		return fmt.Sprintf(": a lease from before a restore or recovery blocks it for another %s. An admin can end that with: fencepost unblock %s", display.Millis(l.GraceMS), display.Quoted(name))
	}
	return ""
}
