package systems

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"

	"fencepost/scripts/peers/load"
	"fencepost/scripts/testkit/nodes"
)

// Fencepost is a cluster of fencepost.
type Fencepost struct {
	links
	cluster *nodes.Cluster
	token   string // the clients' bearer token; empty without permissions
}

// Start waits until all nodes are healthy voters. Call Close even if it fails.
func (f *Fencepost) Start(ctx context.Context, config nodes.Config) (err error) {
	f.cluster, err = nodes.New(config)
	if err != nil {
		return err
	}
	for _, node := range f.cluster.Nodes {
		address, err := f.addressOf(node.Raft)
		if err != nil {
			return err
		}
		node.Flags = append(node.Flags, "--advertise-raft", address)
	}
	if config.Permissions {
		// Services are no admins. An admin's release also costs a read and a line in the audit log.
		f.token, err = f.cluster.AddPrincipal("service", "--read=", "--write=", "--acquire=")
		if err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := f.cluster.Start(ctx); err != nil {
		return err
	}
	return f.cluster.WaitHealthy(ctx)
}

// Leader waits for a leader, and returns its URL.
func (f *Fencepost) Leader(ctx context.Context) (string, error) {
	leader, _, err := f.cluster.WaitLeader(ctx, 0)
	if err != nil {
		return "", err
	}
	return leader.URL(), nil
}

// Addresses returns where clients reach each node.
func (f *Fencepost) Addresses() []string {
	var addresses []string
	for _, node := range f.cluster.Nodes {
		addresses = append(addresses, node.URL())
	}
	return addresses
}

// Traffic returns what has passed between the nodes.
func (f *Fencepost) Traffic(leader string) load.Traffic {
	return f.traffic(slices.Index(f.Addresses(), leader))
}

// PIDs returns the server processes.
func (f *Fencepost) PIDs() []int {
	var pids []int
	for _, node := range f.cluster.Nodes {
		pids = append(pids, node.PID())
	}
	return pids
}

// Version returns the version of the servers.
func (f *Fencepost) Version(ctx context.Context) (string, error) {
	output, err := exec.CommandContext(ctx, f.cluster.Program, "version").Output()
	firstLine, _, _ := strings.Cut(string(output), "\n")
	return strings.TrimPrefix(firstLine, "fencepost "), err
}

// ProgramEnv returns the environment with which a [Program] uses this cluster.
func (f *Fencepost) ProgramEnv(context.Context) ([]string, error) {
	env := f.cluster.ClientEnv()
	if f.token != "" {
		env = append(env, "FENCEPOST_AUTH_TOKEN="+f.token) // the last value of a name counts
	}
	return env, nil
}

// Close kills the servers.
func (f *Fencepost) Close() error {
	if f.cluster == nil {
		return nil
	}
	return errors.Join(f.cluster.Close(), f.closeLinks())
}
