// Command peers measures fencepost beside ZooKeeper and etcd, and prints the tables of
// docs/operations/performance.md. Run it with 'make bench-peers'. README.md explains the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"fencepost/scripts/peers/report"
	"fencepost/scripts/peers/wan"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	plan, err := chooseScenarios(o)
	if err != nil {
		return err
	}
	if err := o.checkPrograms(); err != nil {
		return err
	}
	plan, err = keepPossible(plan)
	if err != nil {
		return err
	}
	clearSettings()
	var measurements []measurement
	versions := map[string]string{}
	for range o.runs {
		var results []report.Run
		results, err = runOnNewClusters(ctx, o, plan, versions)
		measurements = addRun(measurements, plan, results)
		if err != nil {
			break
		}
	}
	// After a failure, the rows that were completed are still worth reading.
	fmt.Print(markdown(o, versions, measurements, err == nil))
	return err
}

// keepPossible leaves out the rows that this user or machine can't measure. It fails if none remains.
func keepPossible(plan []scenario) ([]scenario, error) {
	if !slices.ContainsFunc(plan, distantUnderLoad) {
		return plan, nil
	}
	err := wan.Check()
	if err == nil {
		return plan, nil
	}
	err = fmt.Errorf("the rows of distant nodes under load need root, iproute2 and /dev/net/tun: %w", err)
	plan = slices.DeleteFunc(plan, distantUnderLoad)
	if len(plan) == 0 {
		return nil, err
	}
	fmt.Fprintln(os.Stderr, "leaving out some rows:", err)
	return plan, nil
}

// runOnNewClusters adds the servers' versions to the map. It keeps their files only after a failure.
func runOnNewClusters(ctx context.Context, o options, plan []scenario, versions map[string]string) ([]report.Run, error) {
	dir, err := os.MkdirTemp(o.dir, "fencepost-peers-")
	if err != nil {
		return nil, fmt.Errorf("-dir: %w", err)
	}
	bed := newTestbed(o, dir)
	results, err := measureAll(ctx, bed, plan)
	err = errors.Join(err, bed.close())
	maps.Copy(versions, bed.versions)
	if err != nil && ctx.Err() == nil {
		return results, fmt.Errorf("%w\nThe logs and data are in %s", err, dir)
	}
	return results, errors.Join(context.Cause(ctx), os.RemoveAll(dir))
}

// clearSettings keeps the caller's variables from changing the servers, or sending a client to another cluster.
func clearSettings() {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "FENCEPOST_") || strings.HasPrefix(name, "ETCD_") || name == "PEER_ADDRESS" {
			os.Unsetenv(name)
		}
	}
}
