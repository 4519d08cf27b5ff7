// This file replaces cmd/fencepost/main.go in the program of testtools.PatientProgram.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"fencepost/cmd/fencepost/internal/lock"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	code := run(context.WithValue(ctx, lock.NoteLimitKey{}, 2*time.Minute), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
