//go:build linux

package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"

	"fencepost/scripts/cmd/chaos/testbed"
)

// This file has what `chaos overload` does to the nodes, apart from flooding them.

// startPinned starts the nodes on one processor. If procs is not 0, it is their GOMAXPROCS.
func startPinned(ctx context.Context, c *testbed.Cluster, procs int) error {
	for _, n := range c.Nodes {
		if procs != 0 {
			n.Env = append(n.Env, fmt.Sprint("GOMAXPROCS=", procs))
		}
		n.Wrap = func(cmd *exec.Cmd) *exec.Cmd {
			pinned := exec.Command("taskset", append([]string{"-c", "0"}, cmd.Args...)...)
			pinned.Env = cmd.Env
			return pinned
		}
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	if procs == 0 {
		return nil
	}
	for _, n := range c.Nodes {
		metrics, err := n.Get(ctx, "/metrics")
		if err != nil {
			return err
		}
		if !strings.Contains(string(metrics), fmt.Sprintf("\ngo_sched_gomaxprocs_threads %d\n", procs)) {
			return fmt.Errorf("%s does not report GOMAXPROCS=%d", n.Name, procs)
		}
	}
	return nil
}

// startBusyLoop takes a share of the nodes' processor, as another program on their machine would.
func startBusyLoop() (stop func(), err error) {
	cmd := exec.Command("taskset", "-c", "0", "sh", "-c", "while :; do :; done")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
	}, nil
}

// electionsWon counts the leaders so far, in the nodes' logs. Terms would overcount: a split vote uses one up.
func electionsWon(c *testbed.Cluster) int {
	won := 0
	for _, n := range c.Nodes {
		won += strings.Count(n.Logs(), "election won")
	}
	return won
}
