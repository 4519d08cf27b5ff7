package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path"
	"reflect"
	"slices"

	"go.yaml.in/yaml/v3"

	"fencepost/internal/yamlindent"
)

// This file plans the YAML configuration files: fencepost.yaml and backup.yaml in each node's folder, and the admin's
// fencepost.yaml. A new file starts from one of the templates below. In an existing file, only the settings that
// depend on the list of nodes are updated, so the operator's own edits survive.

const (
	nodesFolder = "nodes"
	adminFolder = "admin"
	configFile  = "fencepost.yaml"

	backupFile      = "backup.yaml"  // the client configuration of the backup job on a node's machine
	backupTokenFile = "backup.token" // that job's auth token
)

// The templates of new files follow. In nodeConfig, %q stands for the node's name.
const nodeConfig = `# Start this node with: sudo systemctl start fencepost
# Only on a machine without that unit: fencepost server --config THIS-FILE
# 'fencepost init' updates peers, expect and the addresses, and keeps your other changes.
paths-from-config: true # the files below lie beside this one
tls-cert: api.crt
tls-key: api.key
tls-ca: api-ca.crt
server:
  name: %q
  data-dir: data # the systemd unit overrides this with /var/lib/fencepost
  auth-file: auth.yaml
  raft-tls-cert: raft.crt
  raft-tls-key: raft.key
  raft-tls-ca: raft-ca.crt
  log-json: true
`

const adminConfig = `# Use this with: export FENCEPOST_CONFIG=THIS-FILE
# 'fencepost init' updates the endpoints, and keeps your other changes.
paths-from-config: true # the files below lie beside this one
auth-token-file: token
tls-ca: api-ca.crt
`

const backupConfig = `# How fencepost-backup.service reaches the cluster: docs/operations/backups.md
# 'fencepost init' updates the endpoints, and keeps your other changes.
paths-from-config: true # the files below lie beside this one
auth-token-file: backup.token
tls-ca: api-ca.crt
timeout: 1m # outlasts an election, or the restart of a node
`

func (n Node) folder() string { return path.Join(nodesFolder, n.Name) }

// urls returns the API URLs of all nodes. Its type is []any so that settings.set can compare it with decoded YAML.
func (p *plan) urls() (urls []any) {
	for _, n := range p.Nodes {
		urls = append(urls, "https://"+n.API())
	}
	return urls
}

// configureAdmin creates or updates the admin's fencepost.yaml.
func (p *plan) configureAdmin() error {
	return p.editConfig(path.Join(adminFolder, configFile), adminConfig, func(top *settings) error {
		top.set("endpoints", p.urls())
		return nil
	})
}

// configureBackup creates or updates a node's backup.yaml.
//
// Folders written by version 0.2.0 have no such file, and the node's machine may have a handwritten one, which the
// next copy of the folder would overwrite. So an existing folder gets the file only once it has a backup auth token.
func (p *plan) configureBackup(n Node) error {
	exists := func(file string) bool {
		_, err := os.Lstat(p.path(path.Join(n.folder(), file)))
		return err == nil
	}
	if exists(configFile) && !exists(backupFile) && !exists(backupTokenFile) {
		return nil
	}
	return p.editConfig(path.Join(n.folder(), backupFile), backupConfig, func(top *settings) error {
		top.set("endpoints", p.urls())
		return nil
	})
}

// configureNode creates or updates a node's fencepost.yaml. Each port has two settings: the address on which the node
// listens, and the one that it advertises to others. If the advertised address is right, both stay as they are, so the
// operator may choose another listen address.
func (p *plan) configureNode(n Node) error {
	return p.editConfig(path.Join(n.folder(), configFile), fmt.Sprintf(nodeConfig, n.Name), func(top *settings) error {
		server := &settings{Node: top.get("server")}
		if server.Kind != yaml.MappingNode {
			return errors.New("it has no section 'server'")
		}
		// listen and advertise are the names of a port's two settings, and address is where others must reach the port.
		for _, port := range []struct{ listen, advertise, address string }{{"http-addr", "advertise-http", n.API()}, {"raft-addr", "advertise-raft", n.Raft()}} {
			// Without the advertise setting, a node advertises its listen address.
			if cmp.Or(server.get(port.advertise).Value, server.get(port.listen).Value) != port.address {
				server.set(port.listen, p.listenAddress(n, port.address))
				server.set(port.advertise, port.address)
			}
		}
		server.set("peers", p.urls())
		server.set("expect", len(p.Nodes))
		top.changed = server.changed
		return nil
	})
}

// listenAddress returns the address on which a node should listen in order to be reachable at address. That is address
// itself in three cases:
//   - The node's host is an IP address.
//   - The host is localhost, or ends in .localhost.
//   - The node is on this machine, and so is another node with a different host name.
//
// Any other node has a host name, and listens on all interfaces. It can't listen on its name, because Debian and others
// map a machine's own name to a loopback address.
func (p *plan) listenAddress(n Node, address string) string {
	otherLocalHost := func(o Node) bool { return o.Host != n.Host && isThisMachine(o) }
	if n.ip().IsValid() || n.isLoopback() || isThisMachine(n) && slices.ContainsFunc(p.Nodes, otherLocalHost) {
		return address
	}
	_, port, _ := net.SplitHostPort(address)
	return ":" + port
}

// isThisMachine reports whether a node's host resolves to a loopback address. It consults only the hosts file, so
// that init never waits for the network.
func isThisMachine(n Node) bool {
	// Dial always fails, so this resolver can't ask a DNS server.
	offline := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }}
	ips, _ := offline.LookupNetIP(context.Background(), "ip", n.Host)
	return slices.ContainsFunc(ips, netip.Addr.IsLoopback)
}

// editConfig plans to apply edit to the top-level mapping of a configuration file. If the file does not exist, it
// starts from template and the settings that the other nodes share (shared.go). A file that needs no change keeps its
// exact bytes. A changed file is encoded again, and keeps its other settings and its comments.
func (p *plan) editConfig(file, template string, edit func(*settings) error) error {
	text, err := p.read(file)
	if err != nil {
		return err
	} else if text == nil {
		if text, err = p.withSharedSettings(file, template); err != nil {
			return err
		}
	}
	p.warnOfInvisibleCharacters(file, text)
	var doc yaml.Node
	top := &settings{}
	// A valid file is one YAML mapping, which the parser puts into doc.Content[0].
	if err = yaml.Unmarshal(text, &doc); err == nil && (len(doc.Content) == 0 || doc.Content[0].Kind != yaml.MappingNode) {
		err = errors.New("it has no settings")
	} else if err == nil {
		top.Node = doc.Content[0]
		err = edit(top)
	}
	if err == nil && top.changed {
		text, err = encode(&doc)
	}
	if err != nil {
		return fmt.Errorf("%s can't be updated: correct it, or delete it to get a new one: %w", p.path(file), yamlindent.Explain(text, err))
	}
	return p.planWrite(file, text, publicFileMode)
}

// settings wraps a YAML mapping, whose Content holds names and values alternately.
type settings struct {
	*yaml.Node
	changed bool // set has modified the mapping
}

// get returns the value of a setting, or an empty YAML node if the setting is absent.
func (s *settings) get(key string) *yaml.Node {
	for i := 0; i+1 < len(s.Content); i += 2 {
		if s.Content[i].Value == key {
			return s.Content[i+1]
		}
	}
	return &yaml.Node{}
}

// set adds or replaces a setting, unless it already has this value. It keeps the line's comment and anchor.
func (s *settings) set(key string, value any) {
	n := s.get(key)
	var old any
	// If the setting is absent, append its name, and n as its value. n is filled in below.
	if n.IsZero() {
		s.Content = append(s.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, n)
	} else if n.Decode(&old) == nil && reflect.DeepEqual(old, value) {
		return
	}
	comment, anchor := n.LineComment, n.Anchor
	n.Encode(value) // can't fail for strings, numbers and lists
	if n.Kind == yaml.SequenceNode {
		n.Style = yaml.FlowStyle // write a list on one line: [a, b]
	}
	n.LineComment, n.Anchor = comment, anchor
	s.changed = true
}
