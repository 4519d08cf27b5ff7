package systems

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"
)

// zooKeeperSettings leave everything about speed and durability at its default. ZooKeeper allows sessions
// of two minutes, takes any number of connections from one address, and answers the command "srvr".
const zooKeeperSettings = `tickTime=1000
maxSessionTimeout=120000
initLimit=10
syncLimit=5
maxClientCnxns=0
admin.enableServer=false
4lw.commands.whitelist=srvr
clientPortAddress=127.0.0.1
`

// ZooKeeper is a cluster of ZooKeeper.
type ZooKeeper struct {
	servers
	created sync.Map // the paths of the persistent nodes that exist
}

// Start runs the command once for each node, with a configuration file as the last argument.
// Call Close even if it fails.
func (z *ZooKeeper) Start(ctx context.Context, dir string, command []string) (err error) {
	z.clientPorts, err = z.reservePorts()
	if err != nil {
		return err
	}
	members, err := z.memberSettings()
	if err != nil {
		return err
	}
	for i, port := range z.clientPorts {
		name := fmt.Sprint("zookeeper", i+1)
		config, err := writeZooKeeperFiles(filepath.Join(dir, name), i+1, port, members[i])
		if err != nil {
			return err
		}
		if err := z.launch(dir, name, slices.Concat(command, []string{config})); err != nil {
			return err
		}
	}
	_, err = z.Leader(ctx)
	return err
}

// memberSettings returns each node's list of the members. A node listens at its own address in that list.
func (z *ZooKeeper) memberSettings() ([]string, error) {
	quorumPorts, err := z.reservePorts()
	if err != nil {
		return nil, err
	}
	electionPorts, err := z.reservePorts()
	if err != nil {
		return nil, err
	}
	advertised, err := z.addressesOf(quorumPorts)
	if err != nil {
		return nil, err
	}
	settings := make([]string, nodeCount)
	for node := range settings {
		for i, address := range advertised {
			if i == node {
				address = loopback(quorumPorts[i])
			}
			settings[node] += fmt.Sprintf("server.%d=%s:%d\n", i+1, address, electionPorts[i])
		}
	}
	return settings, nil
}

// writeZooKeeperFiles returns the path of the configuration file.
func writeZooKeeperFiles(dataDir string, id, clientPort int, members string) (string, error) {
	if err := os.Mkdir(dataDir, 0o700); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(dataDir, "myid"), fmt.Append(nil, id), 0o600); err != nil {
		return "", err
	}
	config := filepath.Join(dataDir, "zoo.cfg")
	settings := fmt.Appendf(nil, "%s%sdataDir=%s\nclientPort=%d\n", zooKeeperSettings, members, dataDir, clientPort)
	return config, os.WriteFile(config, settings, 0o600)
}

// Leader waits until all nodes answer, and returns the address of the one that leads.
func (z *ZooKeeper) Leader(ctx context.Context) (string, error) {
	return z.awaitLeader(ctx, z.findLeader)
}

// findLeader fails unless all nodes serve.
func (z *ZooKeeper) findLeader(ctx context.Context) (string, error) {
	leader := ""
	for _, port := range z.clientPorts {
		mode, err := zooKeeperStatus(ctx, port, `Mode: (\w+)`)
		if err != nil {
			return "", err
		}
		if mode == "leader" {
			leader = loopback(port)
		}
	}
	if leader == "" {
		return "", errors.New("no node is the leader")
	}
	return leader, nil
}

// Version returns the version of the servers.
func (z *ZooKeeper) Version(ctx context.Context) (string, error) {
	return zooKeeperStatus(ctx, z.clientPorts[0], `version: ([\d.]+)`)
}

// ProgramEnv returns the environment with which a [Program] uses this cluster.
func (z *ZooKeeper) ProgramEnv(ctx context.Context) ([]string, error) {
	leader, err := z.Leader(ctx)
	return peerEnv(leader), err
}

// zooKeeperStatus sends "srvr", and returns what the pattern's group matches in the answer.
func zooKeeperStatus(ctx context.Context, port int, pattern string) (string, error) {
	dialer := net.Dialer{Timeout: statusTimeout}
	conn, err := dialer.DialContext(ctx, "tcp", loopback(port))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(statusTimeout)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(conn, "srvr"); err != nil {
		return "", err
	}
	answer, err := io.ReadAll(conn)
	if err != nil {
		return "", err
	}
	match := regexp.MustCompile(pattern).FindSubmatch(answer)
	if match == nil {
		return "", fmt.Errorf("ZooKeeper on port %d answers %q", port, answer)
	}
	return string(match[1]), nil
}
