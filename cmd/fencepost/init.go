package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/setup"
)

// This file defines 'fencepost init' and its subcommands. They maintain a directory on the operator's machine that
// describes one cluster. It has the certificate authorities (CAs), the permissions file, and one folder for each
// node, with that node's configuration and certificates. Package setup edits the directory: each subcommand is a
// method of setup.Directory. 'init push' (initpush.go) copies the folders to the nodes' machines.

func newInitCommand(env *environment) *cobra.Command {
	d := &setup.Directory{ValidFor: 365 * 24 * time.Hour}
	// directory returns the cluster's directory as the flags describe it. Call it only after the flags were parsed.
	directory := func() setup.Directory {
		d.Config = env.configPath // the file may be in a cluster's admin folder
		// Give setup a tree of all subcommands. From their flags, it learns which settings of a node's configuration
		// file are paths or addresses.
		d.Program = newRootCommand(new(environment))
		return *d
	}
	// withNodes returns the run function of a subcommand whose arguments name nodes.
	withNodes := func(do func(setup.Directory, []string) (*setup.Report, error)) func(*cobra.Command, []string) error {
		return func(_ *cobra.Command, args []string) error { return env.printSetup(do(directory(), args)) }
	}
	// withoutArgs returns a subcommand that takes no arguments.
	withoutArgs := func(use, short string, do func(setup.Directory) (*setup.Report, error)) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: arguments(0), RunE: func(*cobra.Command, []string) error { return env.printSetup(do(directory())) }}
	}
	c := &cobra.Command{
		Use: "init [NAME=ADDRESS...]", Short: "Write configuration, certificates and permissions for a secure cluster",
		Args: cobra.ArbitraryArgs, RunE: withNodes(setup.Directory.Create),
		Long: `Write configuration, certificates and permissions for a secure cluster.

  fencepost init n1=10.0.0.1 n2=db2.example.com:8001 'n3=[fd00::3]:8001:8002'

An address is HOST, HOST:PORT or HOST:PORT:RAFT-PORT. The default port is 7001, and Raft's
is 100 higher. Without NAME=, a node is named after its host, or n1, n2 and so on.
A directory has up to 15 nodes.

If clients reach the nodes under another name, such as that of a load balancer, give it with
--extra-name, now or later. All certificates keep it until you remove it.

  nodes/NAME/  the files of that machine; 'fencepost init push' installs them there
  admin/       for the other commands: export FENCEPOST_CONFIG=FOLDER/fencepost.yaml
  auth.yaml    the permissions; 'fencepost auth' changes them, and the copies in nodes/
  ca/          the keys of the CAs, which no node needs
  retired/     keys and folders that are no longer in use; you may delete them

Except for push, these commands change only files here, and never overwrite a key. Each can be
repeated, also after an interruption. Without arguments, init updates the folders, such as after
you edit auth.yaml.`,
	}
	ca := newGroupCommand("ca", "Replace the CAs while the cluster runs",
		withoutArgs("new", "Step 1: make new CAs, and trust them beside the old ones", setup.Directory.NewCA),
		withoutArgs("use", "Step 2: give all nodes new keys, and certificates from the new CAs", setup.Directory.UseCA),
		withoutArgs("drop", "Step 3: stop trusting the old CAs", setup.Directory.DropCA))
	ca.Long = `Replace the CAs while the cluster runs: new, use, drop.

After each step, run 'fencepost init push'. After the first and the last, copy admin/api-ca.crt
to all clients. A client that misses the first step can't connect after the second. Nor can a
node, if you copy its folder by hand.`
	renew := withoutArgs("renew", "Issue new certificates for the nodes' keys", setup.Directory.Renew)
	c.AddCommand(ca, newPushCommand(env, directory),
		&cobra.Command{Use: "add NAME=ADDRESS...", Short: "Write the folder of another node, with the settings that all others share", RunE: withNodes(setup.Directory.Add)},
		&cobra.Command{Use: "move NAME=ADDRESS...", Short: "Give nodes new addresses, and certificates for them", RunE: withNodes(setup.Directory.Move)},
		&cobra.Command{Use: "remove NAME...", Short: "Retire the folder of a node that has left the cluster", RunE: withNodes(setup.Directory.Remove)},
		renew)
	// Both 'init' and 'init renew' take these two flags.
	for _, f := range []*pflag.FlagSet{c.Flags(), renew.Flags()} {
		f.StringSliceVar(&d.AddNames, "extra-name", nil, "add a host name, a wildcard or an IP address to all certificates; you can repeat the flag")
		f.StringSliceVar(&d.RemoveNames, "remove-extra-name", nil, "take an extra name out of all certificates")
	}
	f := c.PersistentFlags()
	f.StringVar(&d.Path, "dir", "", "the cluster's directory (default: the one that you are in, or else "+setup.DefaultPath+")")
	options.Declare(f, "dir", options.Directory)
	options.Duration(f, &d.ValidFor, "valid-for", time.Hour, setup.CAValidFor, "how long the certificates that this command issues are valid")
	notOnWindows(c, "keep keys private")
	return options.DeclareCommand(c, options.Local)
}

// printSetup takes the results of a setup.Directory method. It returns err if there is one, and else prints the
// report.
func (e *environment) printSetup(r *setup.Report, err error) error {
	if err != nil {
		return err
	}
	for _, w := range r.Warnings {
		e.warn("%s", w)
	}
	if e.output == outputJSON {
		return e.printJSON(r)
	}
	return r.Print(e.stdout)
}

// withInitDirectory adds two hooks to auth, the command 'fencepost auth', and returns it. They make its subcommands
// work with a directory of 'fencepost init':
//   - Before a subcommand, if --auth-file was not given, the flag is set to that directory's permissions file. If
//     that file is missing, the subcommand fails.
//   - After a subcommand has changed the file, the copies in the nodes' folders are updated, and the user is told how
//     to install them.
func withInitDirectory(env *environment, auth *cobra.Command) *cobra.Command {
	for _, sub := range auth.Commands() {
		originalPreRun := sub.PreRunE
		sub.PreRunE = func(cmd *cobra.Command, args []string) error {
			file := cmd.Flags().Lookup("auth-file")
			if !file.Changed {
				path, err := setup.DefaultPermissions(env.configPath)
				if err == nil {
					err = file.Value.Set(path)
				}
				if err != nil {
					return exit.UsageError(err)
				}
			}
			if err := setup.CheckOriginal(file.Value.String()); err != nil {
				return err
			}
			return originalPreRun(cmd, args)
		}
	}
	auth.PersistentPostRun = func(cmd *cobra.Command, _ []string) {
		file := cmd.Flags().Lookup("auth-file")
		onlyReads := cmd.Name() == "list" || cmd.Name() == "can" || cmd.Name() == "wait"
		if file == nil || onlyReads {
			return
		}
		// PermissionsChanged updates the copies. nextStep is "" if there is nothing to tell the user.
		if nextStep, err := setup.PermissionsChanged(file.Value.String()); err != nil {
			env.warn("%v", err)
		} else if nextStep != "" {
			fmt.Fprintln(env.stderr, nextStep)
		}
	}
	return auth
}
