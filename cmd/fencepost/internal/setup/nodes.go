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

const (
	defaultPort    = 7001
	raftPortOffset = 100 // the default Raft port is the API port plus this
	maxNodes       = 15  // room for replacing all nodes of any sensible cluster at once
)

// A Node is a name, and where others reach it.
type Node struct {
	Name           string
	Host           string // a host name in lower case, or an IP address without brackets
	Port, RaftPort int
}

// API is the host:port of the node's API.
func (n Node) API() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Port)) }

// Raft is the host:port of the node's Raft port.
func (n Node) Raft() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.RaftPort)) }

// String is the node as parseNode reads it.
func (n Node) String() string { return fmt.Sprintf("%s=%s:%d", n.Name, n.API(), n.RaftPort) }

func (n Node) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

func (n *Node) UnmarshalText(text []byte) (err error) {
	*n, err = parseNode(string(text))
	return err
}

// ip is not valid if the host is a name.
func (n Node) ip() netip.Addr {
	ip, _ := netip.ParseAddr(n.Host)
	return ip
}

func (n Node) isLoopback() bool {
	return n.ip().IsLoopback() || n.Host == "localhost" || strings.HasSuffix(n.Host, ".localhost")
}

// words splits arguments at commas, semicolons and white space, so that a list may be one argument.
func words(args []string) []string {
	text := strings.ReplaceAll(strings.Join(args, "\n"), "\ufeff", "")
	all := strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == ',' || r == ';' })
	return strings.Fields(regexp.MustCompile(` ?= ?`).ReplaceAllString(strings.Join(all, " "), "="))
}

// parseNodes reads NAME=ADDRESS or ADDRESS from each word. A node without a name gets that of
// the known node with its address, or a new one.
func parseNodes(args []string, known []Node) ([]Node, error) {
	var nodes []Node
	// A bare word such as "db1" could be a host, or a node's name whose address was forgotten. Bare words count as
	// hosts only if there are at least two, and no other words: "db1 db2 db3" is accepted, but neither "db1" nor
	// "n1=10.0.0.1 n2" is.
	var ambiguous []string
	for _, word := range words(args) {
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

func nameFor(n Node, others []Node) string {
	if i := slices.IndexFunc(others, func(o Node) bool { return o.Name != "" && o.API() == n.API() }); i >= 0 {
		return others[i].Name
	}
	if label, _, _ := strings.Cut(n.Host, "."); !n.ip().IsValid() && !n.isLoopback() && checkName(label) == nil && indexOf(others, label) < 0 {
		return label
	}
	highest := 0 // not the first gap: a removed node's name would come back
	for _, o := range others {
		if number, err := strconv.ParseUint(strings.TrimPrefix(strings.ToLower(o.Name), "n"), 10, 30); err == nil {
			highest = max(highest, int(number))
		}
	}
	return fmt.Sprint("n", highest+1)
}

// indexOf ignores case, as the file systems of macOS do.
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
	if n.Host, err = parseHost(host); err != nil {
		return n, err
	}
	n.Port, n.RaftPort, err = parsePorts(ports)
	return n, err
}

func splitAddress(address string) (host string, ports []string, err error) {
	if strings.ContainsAny(address, "/@=") {
		return "", nil, errors.New("an address is a host with optional ports, such as 10.0.0.1 or db1.example.com:7001")
	}
	if m := regexp.MustCompile(`^\[([^\]]*)\](:.*)?$`).FindStringSubmatch(address); m != nil {
		return m[1], strings.Split(m[2], ":")[1:], nil
	}
	_, ipErr := netip.ParseAddr(address) // nil if the whole address is an IP address, without ports
	if m := regexp.MustCompile(`^(.*:.*):([1-9]\d{3,4})$`).FindStringSubmatch(address); m != nil {
		if _, err := netip.ParseAddr(m[1]); err == nil && ipErr == nil {
			return "", nil, fmt.Errorf("%s could be a port or part of the address: write [%s]:%[1]s or [%[3]s]", m[2], m[1], address)
		}
	}
	parts := strings.Split(address, ":")
	switch {
	case ipErr == nil:
		return address, nil, nil
	case len(parts) > 3 || strings.Contains(address, "::") || strings.ContainsAny(address, "[]"):
		return "", nil, errors.New("write HOST, HOST:PORT or HOST:PORT:RAFT-PORT, with an IPv6 address in brackets: [fd00::1]:7001")
	}
	return parts[0], parts[1:], nil
}

func parseHost(host string) (string, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		if ip.Zone() != "" || ip.Unmap().Is6() && ip.IsLinkLocalUnicast() {
			return "", errors.New("a link-local address or a zone means something else on each machine: use another address")
		}
		if ip = ip.Unmap(); ip.IsUnspecified() || ip.IsMulticast() || ip.String() == "255.255.255.255" {
			return "", fmt.Errorf("%s is not the address of one machine: give the one at which others reach the node", ip)
		}
		return ip.String(), nil
	}
	name := strings.TrimSuffix(host, ".")
	const label = `\w([\w-]{0,61}\w)?`
	switch {
	case name == "":
		return "", errors.New("the host is missing")
	case regexp.MustCompile(`(^|\.)\d+$|:`).MatchString(name):
		return "", fmt.Errorf("%s is not a valid IP address: write one like 10.0.0.1, without leading zeros, or like fd00::1", host)
	case len(name) > 253 || !regexp.MustCompile(`^`+label+`(\.`+label+`)*$`).MatchString(name):
		return "", fmt.Errorf("%q is not a host name: it may have ASCII letters, digits and hyphens, with dots between its parts", host)
	}
	return strings.ToLower(name), nil
}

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

// checkNodes says why these nodes can't be a cluster.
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
		if n.isLoopback() && slices.ContainsFunc(nodes, func(o Node) bool { return o.ip().IsValid() && !o.isLoopback() }) {
			return fmt.Errorf("other machines can't reach %s at the loopback address %s: give its address in the network", n.Name, n.Host)
		}
	}
	return nil
}
