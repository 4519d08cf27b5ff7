package main

import (
	"time"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/push"
	"fencepost/cmd/fencepost/internal/setup"
	"fencepost/cmd/fencepost/internal/stream"
)

const pushHelp = `Install the folders on their machines, and wait until every running node uses them.

  fencepost init push --dry-run   # what would change
  fencepost init push
  fencepost init push --start     # also start the nodes that are stopped

It connects to each node's host with your ssh, and becomes root with sudo. Then it asks each
node's API which permissions, certificates and CAs are in use, for up to 30 seconds (--timeout).
With names, it changes only those nodes. You can repeat it, also after an interruption.

It changes no machine if the server would refuse a node's settings, or if a machine has a file
that was changed there, or belongs to another node or cluster.
It withdraws a CA or the old node secret only once every member has the successor.
Once the cluster has formed, it sets join-only, so that empty nodes can't form another.

It exits with 0 if all nodes have their files, whether they run or not, and with 1 if it has
refused. It exits with 3 if it could not finish, such as with a machine that is unreachable. The
other nodes may have their files then; the output says which.`

// pushWait is how long a push waits for a node if there is no --timeout.
const pushWait = 30 * time.Second

// newPushCommand returns 'fencepost init push', which copies each node's folder from the cluster's directory (see
// init.go) to that node's machine. Package push does the work. directory returns the directory that init's flags
// name.
func newPushCommand(env *environment, directory func() setup.Directory) *cobra.Command {
	// checkFolder tests, before anything is installed, that a node could start with its folder.
	opts := push.Options{Wait: pushWait, Check: checkFolder, SSH: push.SSH{ConnectTimeout: 5 * time.Second}}
	c := &cobra.Command{
		Use: "push [NAME...]", Short: "Install the folders on their machines, and wait until the nodes use them", Long: pushHelp,
		RunE: func(cmd *cobra.Command, args []string) error {
			opts.Nodes = args
			if cmd.Flags().Changed("timeout") {
				opts.Wait = env.timeout
			}
			// On a terminal, the user can answer prompts, such as for a password.
			if stream.IsTerminal(env.stdin) {
				opts.SSH.Terminal = &push.Terminal{In: env.stdin, Out: env.stderr}
			}
			// Export brings the nodes' folders up to date, and reads them. In a dry run, it writes nothing.
			export, err := directory().Export(opts.DryRun)
			if err != nil {
				return err
			}
			defer export.Close()
			for _, w := range export.Warnings {
				env.warn("%s", w)
			}
			report, err := push.Run(cmd.Context(), export, opts)
			if err != nil {
				return err
			}
			if env.output == outputJSON {
				err = env.printJSON(report)
			} else {
				err = report.Print(env.stdout)
			}
			if err != nil {
				return err
			}
			return report.Err() // nil unless some nodes are not done
		},
	}
	f := c.Flags()
	f.BoolVar(&opts.DryRun, "dry-run", false, "show what would change, and change nothing")
	options.Declare(f, "dry-run", options.SafetyCheck)
	f.BoolVar(&opts.Start, "start", false, "enable and start the systemd unit of nodes that are stopped")
	f.BoolVar(&opts.NewCluster, "new-cluster", false, "let --start form a new, empty cluster, although this directory has had one; it lifts join-only until then")
	f.BoolVar(&opts.Restart, "restart", false, "restart nodes whose settings have changed, one at a time, while all others are ready")
	f.StringArrayVar(&opts.Overwrite, "overwrite", nil, "replace this NODE/FILE, although it was changed on the machine; you can repeat the flag")
	f.StringVar(&opts.NodeDir, "node-dir", "/etc/fencepost", "where the files go on each machine")
	f.StringVar(&opts.Owner, "owner", "fencepost", "the user that the node runs as, who gets the files")
	f.StringVar(&opts.SSH.User, "ssh-user", "", "the user to log in as (default: as in your ssh configuration)")
	f.StringVar(&opts.SSH.Config, "ssh-config", "", "ssh configuration file to use in place of ~/.ssh/config")
	// WorkingDirectoryFirst: even if --config gives this path, look for the file in the working directory first.
	options.Declare(f, "ssh-config", options.File, options.WorkingDirectoryFirst)
	options.Duration(f, &opts.SSH.ConnectTimeout, "connect-timeout", time.Second, time.Hour, "after how long a machine that ssh can't connect to counts as unreachable")
	return options.DeclareCommand(c, options.UsesTimeout)
}
