// Command fencepost is the server, a cluster for trying things, and the client
// commands. It wires the other packages together and holds no logic of theirs.
//
//	root.go      all commands; flags.go, config.go and spelling.go read their flags; exit.go their exit codes
//	server.go    a node: its flags; auth.go, tls.go, memory.go and profiles.go set it up
//	dev.go       a whole cluster in one process; demo*.go the demos
//	leases.go    acquire, renew, release and list; waiting.go while they wait
//	lock*.go     runs a program under a lease
//	kv.go        keys; watch.go events; snapshot.go backups
//	cluster*.go  the cluster's status, and its members; recover.go after the loss of a majority
//	bench*.go    measures a cluster; debuglog.go prints a stopped node's log
//	guard.go     the schema for SQL databases
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ends := []os.Signal{syscall.SIGTERM}
	if !signal.Ignored(os.Interrupt) { // as it is for what a script runs in the background
		ends = append(ends, os.Interrupt)
	}
	ctx, stop := signal.NotifyContext(context.Background(), ends...)
	code := run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
