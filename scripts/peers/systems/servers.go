// Package systems starts the clusters that are compared, and gives each the same interface.
// A cluster has three nodes on loopback, which sync to disk.
package systems

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"fencepost/scripts/peers/load"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

const (
	nodeCount = 3

	// startTimeout limits the wait for a leader, and for a client's session.
	startTimeout = 10 * time.Minute
	// statusTimeout limits one question to a node about its role.
	statusTimeout = 15 * time.Second
	// lockTTL is long enough that no lock expires during a turn, although fencepost's are not renewed.
	lockTTL = 10 * time.Minute
)

// servers are the processes and ports of a ZooKeeper or etcd cluster.
type servers struct {
	links
	clientPorts  []int
	processes    []*nodes.Process
	releasePorts []func()
}

// reservePorts returns a free loopback port for each node.
func (s *servers) reservePorts() ([]int, error) {
	var ports []int
	for range nodeCount {
		port, release, err := nodes.ReservePorts(0)
		if err != nil {
			return nil, err
		}
		ports = append(ports, port)
		s.releasePorts = append(s.releasePorts, release)
	}
	return ports, nil
}

func (s *servers) launch(dir, name string, command []string) error {
	process := &nodes.Process{Name: name, Log: filepath.Join(dir, name+".log")}
	s.processes = append(s.processes, process)
	return process.Launch(exec.Command(command[0], command[1:]...), false)
}

// awaitLeader repeats find until it returns the leader's address. It fails at once if a server exits.
func (s *servers) awaitLeader(ctx context.Context, find func(context.Context) (string, error)) (leader string, err error) {
	timedOut := poll.Until(ctx, startTimeout, func() bool {
		err = s.checkRunning()
		if err != nil {
			return true
		}
		leader, err = find(ctx)
		return err == nil
	})
	if timedOut != nil {
		return "", fmt.Errorf("waiting for a leader: %w (last attempt: %w)", timedOut, err)
	}
	return leader, err
}

func (s *servers) checkRunning() error {
	for _, process := range s.processes {
		if !process.Running() {
			return fmt.Errorf("%s exited (%v); its log ends with:\n%s", process.Name, process.ExitState(), process.LogTail())
		}
	}
	return nil
}

// Addresses returns where clients reach each node.
func (s *servers) Addresses() []string {
	var addresses []string
	for _, port := range s.clientPorts {
		addresses = append(addresses, loopback(port))
	}
	return addresses
}

// Traffic returns what has passed between the nodes.
func (s *servers) Traffic(leader string) load.Traffic {
	return s.traffic(slices.Index(s.Addresses(), leader))
}

// PIDs returns the server processes.
func (s *servers) PIDs() []int {
	var pids []int
	for _, process := range s.processes {
		pids = append(pids, process.PID())
	}
	return pids
}

// Close kills the servers.
func (s *servers) Close() error {
	err := nodes.Each(s.processes, (*nodes.Process).Kill)
	for _, release := range s.releasePorts {
		release()
	}
	return errors.Join(err, s.closeLinks())
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// peerEnv tells a [Program] to use the peer's library, and where the leader is.
func peerEnv(leader string) []string { return append(os.Environ(), "PEER_ADDRESS="+leader) }
