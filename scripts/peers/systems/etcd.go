//go:build etcd

package systems

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Etcd is a cluster of etcd, with the default settings.
type Etcd struct {
	servers
	admin *clientv3.Client // asks for the nodes' status
}

// Start runs the command once for each node, with the node's flags. Call Close even if it fails.
func (e *Etcd) Start(ctx context.Context, dir string, command []string) (err error) {
	e.clientPorts, err = e.reservePorts()
	if err != nil {
		return err
	}
	peerPorts, err := e.reservePorts()
	if err != nil {
		return err
	}
	advertised, err := e.addressesOf(peerPorts)
	if err != nil {
		return err
	}
	var members []string
	for i, address := range advertised {
		members = append(members, etcdName(i)+"=http://"+address)
	}
	for i := range nodeCount {
		clientURL := "http://" + loopback(e.clientPorts[i])
		peerURL := "http://" + loopback(peerPorts[i])
		flags := []string{
			"--name", etcdName(i), "--data-dir", filepath.Join(dir, etcdName(i)),
			"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
			"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", "http://" + advertised[i],
			"--initial-cluster", strings.Join(members, ","),
			"--log-level", "error",
		}
		if err := e.launch(dir, etcdName(i), slices.Concat(command, flags)); err != nil {
			return err
		}
	}
	e.admin, err = dialEtcd(loopback(e.clientPorts[0]))
	if err != nil {
		return err
	}
	_, err = e.Leader(ctx)
	return err
}

func etcdName(index int) string { return fmt.Sprint("etcd", index+1) }

// Leader waits until all nodes answer, and returns the address of the one that leads.
func (e *Etcd) Leader(ctx context.Context) (string, error) {
	return e.awaitLeader(ctx, e.findLeader)
}

// findLeader fails unless all nodes answer.
func (e *Etcd) findLeader(ctx context.Context) (string, error) {
	leader := ""
	for _, port := range e.clientPorts {
		status, err := e.status(ctx, port)
		if err != nil {
			return "", err
		}
		if status.Leader == status.Header.MemberId {
			leader = loopback(port)
		}
	}
	if leader == "" {
		return "", errors.New("no node is the leader")
	}
	return leader, nil
}

func (e *Etcd) status(ctx context.Context, port int) (*clientv3.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return e.admin.Status(ctx, loopback(port))
}

// Version returns the version of the servers.
func (e *Etcd) Version(ctx context.Context) (string, error) {
	status, err := e.status(ctx, e.clientPorts[0])
	if err != nil {
		return "", err
	}
	return status.Version, nil
}

// ProgramEnv returns the environment with which a [Program] uses this cluster.
func (e *Etcd) ProgramEnv(ctx context.Context) ([]string, error) {
	leader, err := e.Leader(ctx)
	return peerEnv(leader), err
}

// Close kills the servers.
func (e *Etcd) Close() error {
	if e.admin != nil {
		closeEtcd(e.admin)
	}
	return e.servers.Close()
}
