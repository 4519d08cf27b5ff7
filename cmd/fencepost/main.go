//go:build !gendocs

// Command fencepost is the server, a cluster for trying things, and the client
// commands. A command has its flags, one call, and its printing here; the work is done by
// package client, or by a package in internal/.
//
// root.go lists all commands, and each file is named after those that it has. They share
// flags.go, connect.go, output.go, complete.go and platform.go.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"fencepost/cmd/fencepost/internal/lock"
)

func main() {
	lock.RunWatcher()
	ends := []os.Signal{syscall.SIGTERM}
	if !signal.Ignored(os.Interrupt) { // as it is for what a script runs in the background
		ends = append(ends, os.Interrupt)
	}
	ctx, stop := signal.NotifyContext(context.Background(), ends...)
	code := run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
