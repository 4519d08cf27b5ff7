package setup

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// This file parses and validates nodes as the user writes them on the command line, and as cluster.yaml stores them:
// [NAME=]HOST[:PORT[:RAFT-PORT]].

const (
	defaultPort    = 7001
	raftPortOffset = 100 // the default Raft port is the API port plus this
	maxNodes       = 15  // enough to add a replacement for every node of any sensible cluster before the old ones go
)

// A Node is a node's name, and the addresses at which others reach it.
type Node struct {
	Name           string
	Host           string // a host name in lower case, or an IP address without brackets
	Port, RaftPort int
}

// API returns the host:port of the node's API.
func (n Node) API() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Port)) }

// Raft returns the host:port of the node's Raft port.
func (n Node) Raft() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.RaftPort)) }

// String returns the node in the syntax that parseNode reads.
func (n Node) String() string { return fmt.Sprintf("%s=%s:%d", n.Name, n.API(), n.RaftPort) }

func (n Node) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

func (n *Node) UnmarshalText(text []byte) (err error) {
	*n, err = parseNode(string(text))
	return err
}

// ip returns the node's IP address, or the invalid zero address if its host is a name.
func (n Node) ip() netip.Addr {
	ip, _ := netip.ParseAddr(n.Host)
	return ip
}

func (n Node) isLoopback() bool {
	return n.ip().IsLoopback() || n.Host == "localhost" || strings.HasSuffix(n.Host, ".localhost")
}

// splitLists splits arguments at commas, semicolons and white space, so that one argument may hold a whole list. It
// drops byte order marks, and the spaces around "=".
func splitLists(args []string) []string {
	text := strings.ReplaceAll(strings.Join(args, "\n"), "\ufeff", "")
	all := strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == ',' || r == ';' })
	return strings.Fields(regexp.MustCompile(` ?= ?`).ReplaceAllString(strings.Join(all, " "), "="))
}

// parseNodes parses each word of args as NAME=ADDRESS or ADDRESS. A node without a name gets one from nameFor. known
// are the nodes that the cluster already has.
func parseNodes(args []string, known []Node) ([]Node, error) {
	var nodes []Node
	// A bare word such as "db1" could be a host, or a node's name whose address was forgotten. Bare words count as
	// hosts only if there are at least two, and no other words: "db1 db2 db3" is accepted, but neither "db1" nor
	// "n1=10.0.0.1 n2" is.
	var ambiguous []string
	for _, word := range splitLists(args) {
		n, err := parseNode(word)
		if err != nil {
			return nil, fmt.Errorf("node %q: %w", word, err)
		}
		if !strings.ContainsAny(word, "=.:") && !n.isLoopback() {
			ambiguous = append(ambiguous, word)
		}
		nodes = append(nodes, n)
	}
	switch {
	case len(nodes) == 0:
		return nil, errors.New("no node is given: write NAME=ADDRESS for each, such as n1=10.0.0.1")
	case len(ambiguous) > 0 && (len(nodes) == 1 || len(ambiguous) < len(nodes)):
		return nil, fmt.Errorf("%q has no address: write %[1]s=ADDRESS, or %[1]s=%[1]s if that is its host name", ambiguous[0])
	}
	for i, n := range nodes {
		if n.Name == "" {
			nodes[i].Name = nameFor(n, slices.Concat(known, nodes))
		}
	}
	return nodes, nil
}

// nameFor chooses a name for a node that was given without one. It prefers the name of another node with the same API
// address, then the first label of the host name, and last "n" with the next number.
func nameFor(n Node, others []Node) string {
	if i := slices.IndexFunc(others, func(o Node) bool { return o.Name != "" && o.API() == n.API() }); i >= 0 {
		return others[i].Name
	}
	// Use "db1" for db1.example.com, if the host is neither an IP address nor localhost, and "db1" is a valid name that
	// no other node has.
	if label, _, _ := strings.Cut(n.Host, "."); !n.ip().IsValid() && !n.isLoopback() && checkName(label) == nil && indexOf(others, label) < 0 {
		return label
	}
	// Continue after the highest number. Filling a gap would reuse the name of a removed node.
	highest := 0
	for _, o := range others {
		// Read the number of a name such as n7. The limit of 30 bits keeps highest+1 within any int.
		if number, err := strconv.ParseUint(strings.TrimPrefix(strings.ToLower(o.Name), "n"), 10, 30); err == nil {
			highest = max(highest, int(number))
		}
	}
	return fmt.Sprint("n", highest+1)
}

// indexOf returns the index of the node with this name, or -1. It ignores case, because names become folder names,
// and the file systems of macOS ignore case.
func indexOf(nodes []Node, name string) int {
	return slices.IndexFunc(nodes, func(n Node) bool { return strings.EqualFold(n.Name, name) })
}

func checkName(name string) error {
	if !regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`).MatchString(name) {
		return errors.New("a name must begin with a letter or digit, and have at most 64 of A-Z a-z 0-9 . _ -")
	}
	return nil
}

// parseNode reads [NAME=]HOST[:PORT[:RAFT-PORT]]. The address may be a URL.
func parseNode(word string) (n Node, err error) {
	address := word
	if name, rest, named := strings.Cut(word, "="); named {
		if err := checkName(name); err != nil {
			return n, err
		}
		n.Name, address = name, rest
	}
	address = strings.TrimSuffix(regexp.MustCompile(`(?i)^https?://`).ReplaceAllString(address, ""), "/")
	host, ports, err := splitAddress(address)
	if err != nil {
		return n, err
	}
	if n.Host, err = canonicalHost(host); err != nil {
		return n, err
	}
	n.Port, n.RaftPort, err = parsePorts(ports)
	return n, err
}

// splitAddress splits HOST[:PORT[:RAFT-PORT]] into the host and the ports. An IPv6 address needs brackets if ports
// follow it.
func splitAddress(address string) (host string, ports []string, err error) {
	if strings.ContainsAny(address, "/@=") {
		return "", nil, errors.New("an address is a host with optional ports, such as 10.0.0.1 or db1.example.com:7001")
	}
	// The host is in brackets: m[1] is the host, and m[2] is the rest, such as ":7001:7101".
	if m := regexp.MustCompile(`^\[([^\]]*)\](:.*)?$`).FindStringSubmatch(address); m != nil {
		return m[1], strings.Split(m[2], ":")[1:], nil
	}
	_, ipErr := netip.ParseAddr(address)
	isIPWithoutPorts := ipErr == nil
	// Refuse an address such as fd00::1:7001, which is a valid IPv6 address both with and without its last part.
	// Here m[2] is a last part of four or five digits, which looks like a port, and m[1] is what precedes it.
	if m := regexp.MustCompile(`^(.*:.*):([1-9]\d{3,4})$`).FindStringSubmatch(address); m != nil {
		if _, err := netip.ParseAddr(m[1]); err == nil && isIPWithoutPorts {
			return "", nil, fmt.Errorf("%s could be a port or part of the address: write [%s]:%[1]s or [%[3]s]", m[2], m[1], address)
		}
	}
	parts := strings.Split(address, ":")
	switch {
	case isIPWithoutPorts:
		return address, nil, nil
	case len(parts) > 3 || strings.Contains(address, "::") || strings.ContainsAny(address, "[]"): // probably IPv6 without proper brackets
		return "", nil, errors.New("write HOST, HOST:PORT or HOST:PORT:RAFT-PORT, with an IPv6 address in brackets: [fd00::1]:7001")
	}
	return parts[0], parts[1:], nil
}

// canonicalHost validates an IP address or a host name, and returns its canonical form.
func canonicalHost(host string) (string, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		// Refuse an address with a zone (fe80::1%eth0), and a link-local IPv6 address. Unmap turns ::ffff:10.0.0.1 into
		// 10.0.0.1.
		if ip.Zone() != "" || ip.Unmap().Is6() && ip.IsLinkLocalUnicast() {
			return "", errors.New("a link-local address or a zone means something else on each machine: use another address")
		}
		if ip = ip.Unmap(); ip.IsUnspecified() || ip.IsMulticast() || ip.String() == "255.255.255.255" {
			return "", fmt.Errorf("%s is not the address of one machine: give the one at which others reach the node", ip)
		}
		return ip.String(), nil
	}
	name := strings.TrimSuffix(host, ".")
	const label = `\w([\w-]{0,61}\w)?` // one part of a host name: up to 63 characters, with no hyphen at either end
	switch {
	case name == "":
		return "", errors.New("the host is missing")
	case regexp.MustCompile(`(^|\.)\d+$|:`).MatchString(name): // its last part is a number, or it has a colon
		return "", fmt.Errorf("%s is not a valid IP address: write one like 10.0.0.1, without leading zeros, or like fd00::1", host)
	case len(name) > 253 || !regexp.MustCompile(`^`+label+`(\.`+label+`)*$`).MatchString(name):
		return "", fmt.Errorf("%q is not a host name: it may have ASCII letters, digits and hyphens, with dots between its parts", host)
	}
	return strings.ToLower(name), nil
}

// parsePorts parses up to two ports, and fills in the defaults for those that are missing.
func parsePorts(ports []string) (api, raft int, err error) {
	var numbers []int
	for _, text := range ports {
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil || port == 0 {
			return 0, 0, fmt.Errorf("%q is not a port from 1 to 65535: write NAME=HOST, NAME=HOST:PORT or NAME=HOST:PORT:RAFT-PORT", text)
		}
		numbers = append(numbers, int(port))
	}
	switch {
	case len(numbers) == 0:
		return defaultPort, defaultPort + raftPortOffset, nil
	case len(numbers) == 2:
		return numbers[0], numbers[1], nil
	case len(numbers) > 2:
		return 0, 0, errors.New("a node has two ports at most: HOST:PORT:RAFT-PORT")
	case numbers[0]+raftPortOffset > 65535:
		return 0, 0, fmt.Errorf("there is no port %d above %d for Raft: write HOST:PORT:RAFT-PORT", raftPortOffset, numbers[0])
	}
	return numbers[0], numbers[0] + raftPortOffset, nil
}

// checkNodes returns an error if these nodes can't form a cluster.
func checkNodes(nodes []Node) error {
	if len(nodes) == 0 || len(nodes) > maxNodes {
		return fmt.Errorf("a cluster needs 1 to %d nodes, and this one would have %d", maxNodes, len(nodes))
	}
	nameByAddress := map[string]string{}
	for i, n := range nodes {
		if err := checkName(n.Name); err != nil {
			return fmt.Errorf("node %s: %w", n, err)
		}
		if indexOf(nodes, n.Name) != i {
			return fmt.Errorf("%s is given twice: each node needs its own name and address", n.Name)
		}
		for _, address := range []string{n.API(), n.Raft()} {
			if other, used := nameByAddress[address]; used {
				return fmt.Errorf("%s would be used twice, by %s and by %s: choose other ports, as HOST:PORT:RAFT-PORT", address, other, n.Name)
			}
			nameByAddress[address] = n.Name
		}
		hasNetworkIP := func(o Node) bool { return o.ip().IsValid() && !o.isLoopback() }
		if n.isLoopback() && slices.ContainsFunc(nodes, hasNetworkIP) {
			return fmt.Errorf("other machines can't reach %s at the loopback address %s: give its address in the network", n.Name, n.Host)
		}
	}
	return nil
}
