package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"fencepost/cluster/storage"
	"fencepost/cmd/fencepost/internal/debuglog"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/httpapi/wire"
)

func newDebugCommand(env *environment) *cobra.Command {
	c := newGroupCommand("debug", "Inspect a stopped node", newDebugLogCommand(env))
	notOnWindows(c, "lock a data directory")
	return options.DeclareCommand(c, options.Local)
}

// newDebugLogCommand returns 'fencepost debug log', which prints the Raft log from a stopped node's data directory.
func newDebugLogCommand(env *environment) *cobra.Command {
	var dir string
	var from, to uint64 // the first and the last index to print; 0 means no limit
	c := &cobra.Command{
		Use:   "log --data-dir DIR",
		Short: "Print the log of a stopped node, entry by entry",
		Long: `Print the log of a stopped node, entry by entry. Nothing in its directory is changed.

A token is the index of the entry that granted it, so '--from 42' begins with the grant
of token 42. Older entries are removed after each snapshot.

"committed" is the last entry that was surely committed, as far as this directory shows.
Whether later ones were committed, only the logs of the other nodes can tell.

With -o json each line is a JSON document: first {"info": ...}, then one per entry. Large
numbers in it are strings, and bytes are base64:

  fencepost debug log --data-dir D -o json | jq -c 'select(.command.acquire)'`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return exit.UsageError(errors.New("--data-dir is missing: the data directory of a stopped node; the systemd unit uses /var/lib/fencepost"))
			}
			if to != 0 && from > to {
				return exit.UsageError(fmt.Errorf("--from %d is after --to %d", from, to))
			}
			log, err := storage.OpenLog(dir)
			if err != nil {
				return err
			}
			err = debuglog.Print(log, from, to, env.stdout, env.output == outputJSON)
			return errors.Join(err, log.Close())
		},
	}
	f := c.Flags()
	f.StringVar(&dir, "data-dir", "", "directory of the node")
	options.Declare(f, "data-dir", options.Directory)
	options.Number(f, &from, "from", 0, wire.MaxNumber, "first index (default: the first there is)")
	options.Number(f, &to, "to", 0, wire.MaxNumber, "last index (default: the last there is)")
	return c
}
