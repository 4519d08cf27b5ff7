package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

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

  1. Stop all nodes that are left.
  2. Choose the one with the newest log ('fencepost debug log' shows the last entry).
  3. Copy its data directory.

docs/operations/recovery.md has every step. Afterwards:

  - All keys of that node are there.
  - All leases are over. Each name stays blocked until its last holder's time is up.
  - Old tokens are refused, and new tokens are greater than any old one.
  - The other nodes have to be wiped. Then they join as new members.

The command shows what it is going to do and asks for confirmation. If it is interrupted,
run it again.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return exit.UsageError(errors.New("--data-dir is missing: the data directory of the surviving node"))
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
	options.Number(f, &o.Above, "above", 0, wire.MaxNumber, "make all new tokens greater than this; needed if a database or another system has seen a greater token than the floor shown")
	f.BoolVar(&o.ConfirmJump, "confirm-jump", false, "allow a jump that uses up more than half of all tokens, because of --above or the clock")
	f.BoolVar(&o.Removed, "removed", false, "take the directory of a node that was removed from the cluster, if there is no other")
	f.BoolVar(&yes, "yes", false, "do not ask")
	return c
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
		fmt.Fprintf(w, "surely committed to  index %d; what is behind counts as if it were\n", r.Committed)
	}
	if r.Ignored > 0 {
		fmt.Fprintf(w, "left out             %d entries that surely were not committed\n", r.Ignored)
	}
	fmt.Fprintf(w, "floor                %d: tokens up to it are refused on every key, new ones are greater\n", r.Floor)
	fmt.Fprintf(w, "contents             %d keys; %d leases were held\n", r.Keys, r.Held)
	fmt.Fprintf(w, "\nWhat other nodes acknowledged after index %d is lost.\n", r.RecoveredTo)
	fmt.Fprintf(w, "Former holders may keep working for up to %s from now", display.Millis(r.LongestTTLMS))
	if r.LongestGraceMS > 0 {
		fmt.Fprintf(w, ", and asked for graces of up to %s", display.Millis(r.LongestGraceMS))
	}
	fmt.Fprint(w, ";\nlonger if a lease with a longer TTL was granted in what is lost. Leases of which this\nnode knows are kept from others for that time. Before others use what checks no token\nand was leased in what is lost, wait for it.\n")
}

func printAfterRecovery(w io.Writer, r *recovery.Report, dir string) {
	fmt.Fprintf(w, "\nRecovered. %s/recovery.json keeps what is said above.\n", strings.TrimSuffix(dir, "/"))
	fmt.Fprintf(w, "1. Start %s as before. It is a cluster of one.\n", r.Node)
	others := cmp.Or(strings.Join(r.Others, " and "), "the former nodes")
	fmt.Fprintf(w, "2. Wipe the data directories of %s before you start them: they join as new members.\n", others)
	fmt.Fprintln(w, "   Two that were started without it would be a cluster of their own, with the old tokens.")
	fmt.Fprintln(w, "3. 'fencepost cluster status' shows all of them as voters when they have caught up.")
}
