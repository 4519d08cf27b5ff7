//go:build !gendocs

// Command fencepost runs a node (server), runs a local cluster for experiments (dev), and has the subcommands that
// operate on a cluster as its client. This package defines each subcommand's flags and prints its result. The work is
// done by package client, or by a package in internal/.
//
// root.go lists all subcommands, and defines environment, which carries the standard streams and global flags to each
// of them. Most other files are named after the subcommands that they define. flags.go, connect.go, output.go,
// complete.go and platform.go have the helpers that subcommands share.
//
// These conventions appear in most files:
//   - A function newXCommand returns the cobra command of the subcommand X. Its Args field is usually arguments(n,
//     names...), which accepts the named positional arguments, and requires the first n of them.
//   - env.connected(do) returns a run function that calls do with a client, and a context that ends after --timeout.
//   - A document is the value that a subcommand prints as JSON with -o json. env.printf(document, format, ...) and
//     env.printTable(document, rows...) print either the document or the text.
//   - exit.UsageError marks an error as a mistake in the command line, and returns nil for nil. exit.With chooses
//     another exit code.
//   - options.Number, Duration and Size add a flag. The two values after its name are the least and the most that it
//     accepts. The default is the variable's current value. wire.MaxNumber is the greatest token, version or index.
//   - stream.Stdio is "-", which stands for stdin or stdout in place of a file name.
//   - notOnWindows(c, ability) makes a subcommand fail on Windows, saying that fencepost lacks that ability there.
//
// options.Declare and options.DeclareCommand attach traits to a flag or a subcommand. Traits are labels that control
// shell completion, warnings, and how values are read. These are the common ones, and internal/options/traits.go has
// all:
//   - SafetyCheck: an empty variable for the flag causes a warning, and a null in --config an error.
//   - HandlesEmpty: the subcommand itself deals with an empty value, which otherwise causes a warning.
//   - NoVariable: no environment variable can set the flag.
//   - File, Directory: the value is a path. PrivateKey and CA say what the file may contain.
//   - SpacesInItems: the flag takes a list, whose items may contain spaces.
//   - Local: the subcommand is no client of a cluster, and warns if it gets a client's flags. ObviouslyLocal omits
//     that warning, and Client marks a client below a Local parent.
//   - NoJSON: the subcommand ignores -o json.
//   - QueuesMessages: stderr goes through env.stderrQueue, so that a stalled reader can't block the subcommand.
//   - LeaseArgument, KeyArgument, NodeArgument, PrefixArgument: what the first argument names. LeaseName says the
//     same of a flag.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"fencepost/cmd/fencepost/internal/lock"
)

func main() {
	// On Linux, 'fencepost lock' starts this program a second time, as the watcher process that kills the job if lock
	// dies or the lease runs out. In that process RunWatcher never returns. In any other it does nothing.
	lock.RunWatcher()
	stopSignals := []os.Signal{syscall.SIGTERM}
	// A shell script starts its background commands with SIGINT ignored. In that case, keep ignoring it.
	if !signal.Ignored(os.Interrupt) {
		stopSignals = append(stopSignals, os.Interrupt)
	}
	ctx, stop := signal.NotifyContext(context.Background(), stopSignals...)
	code := run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
