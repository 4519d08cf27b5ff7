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

const (
	nodesFolder = "nodes"
	adminFolder = "admin"
	configFile  = "fencepost.yaml"

	backupFile      = "backup.yaml"
	backupTokenFile = "backup.token"
)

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

func (p *plan) urls() (urls []any) {
	for _, n := range p.Nodes {
		urls = append(urls, "https://"+n.API())
	}
	return urls
}

func (p *plan) configureAdmin() error {
	return p.editConfig(path.Join(adminFolder, configFile), adminConfig, func(top *settings) error {
		top.set("endpoints", p.urls())
		return nil
	})
}

// configureBackup leaves out a folder from version 0.2.0 until it has a backup token: its machine
// may have a file that was written by hand, which the next copy of the folder would replace.
func (p *plan) configureBackup(n Node) error {
	has := func(file string) bool {
		_, err := os.Lstat(p.path(path.Join(n.folder(), file)))
		return err == nil
	}
	if has(configFile) && !has(backupFile) && !has(backupTokenFile) {
		return nil
	}
	return p.editConfig(path.Join(n.folder(), backupFile), backupConfig, func(top *settings) error {
		top.set("endpoints", p.urls())
		return nil
	})
}

func (p *plan) configureNode(n Node) error {
	return p.editConfig(path.Join(n.folder(), configFile), fmt.Sprintf(nodeConfig, n.Name), func(top *settings) error {
		server := &settings{Node: top.get("server")}
		if server.Kind != yaml.MappingNode {
			return errors.New("it has no section 'server'")
		}
		for _, port := range []struct{ listen, advertise, address string }{{"http-addr", "advertise-http", n.API()}, {"raft-addr", "advertise-raft", n.Raft()}} {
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

// listenAddress is all addresses for a node with a host name, because Debian and others map a
// machine's own name to a loopback address. Nodes that share this machine keep to their names.
func (p *plan) listenAddress(n Node, address string) string {
	shared := func(o Node) bool { return o.Host != n.Host && isThisMachine(o) }
	if n.ip().IsValid() || n.isLoopback() || isThisMachine(n) && slices.ContainsFunc(p.Nodes, shared) {
		return address
	}
	_, port, _ := net.SplitHostPort(address)
	return ":" + port
}

// isThisMachine looks at the hosts file alone, so that init never waits for a network.
func isThisMachine(n Node) bool {
	offline := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }}
	ips, _ := offline.LookupNetIP(context.Background(), "ip", n.Host)
	return slices.ContainsFunc(ips, netip.Addr.IsLoopback)
}

// editConfig changes a configuration file, or writes it from the template. A file that needs no
// change stays as it is. In others, settings and comments stay.
func (p *plan) editConfig(file, template string, edit func(*settings) error) error {
	text, err := p.read(file)
	if err != nil {
		return err
	} else if text == nil {
		if text, err = p.withSharedSettings(file, template); err != nil {
			return err
		}
	}
	p.warnOfInvisible(file, text)
	var doc yaml.Node
	top := &settings{}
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
	return p.write(file, text, publicFile)
}

// settings are a YAML mapping.
type settings struct {
	*yaml.Node
	changed bool
}

// get returns an empty node if there is no such key.
func (s *settings) get(key string) *yaml.Node {
	for i := 0; i+1 < len(s.Content); i += 2 {
		if s.Content[i].Value == key {
			return s.Content[i+1]
		}
	}
	return &yaml.Node{}
}

func (s *settings) set(key string, value any) {
	n := s.get(key)
	var old any
	if n.IsZero() {
		s.Content = append(s.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, n)
	} else if n.Decode(&old) == nil && reflect.DeepEqual(old, value) {
		return
	}
	comment, anchor := n.LineComment, n.Anchor
	n.Encode(value) // text, numbers and lists always can be encoded
	if n.Kind == yaml.SequenceNode {
		n.Style = yaml.FlowStyle
	}
	n.LineComment, n.Anchor, s.changed = comment, anchor, true
}
