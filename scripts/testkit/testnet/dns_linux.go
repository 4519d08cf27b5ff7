package testnet

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
)

// NameServer is a name server for A records over UDP (RFC 1035). A library would have to go into the product's go.mod.
type NameServer struct {
	mu      sync.Mutex // guards all fields
	records map[string][]string
	silent  bool
	ignored int
}

func (n *Network) serveDNS(address string) *NameServer {
	n.t.Helper()
	var conn net.PacketConn
	if err := n.Do(func() (err error) { conn, err = net.ListenPacket("udp4", address+":53"); return err }); err != nil {
		n.t.Fatal(err)
	}
	s := &NameServer{records: make(map[string][]string)}
	var serving sync.WaitGroup
	serving.Go(func() {
		query := make([]byte, 1500)
		for {
			size, from, err := conn.ReadFrom(query)
			if err != nil {
				return
			}
			if reply := s.reply(query[:size]); reply != nil {
				conn.WriteTo(reply, from)
			}
		}
	})
	n.t.Cleanup(func() { conn.Close(); serving.Wait() })
	return s
}

func (s *NameServer) set(name string, addresses ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[name] = addresses
}

// Silence makes the server ignore queries, or answer them again.
func (s *NameServer) Silence(silent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silent = silent
}

// Unanswered is how many queries the server has ignored.
func (s *NameServer) Unanswered() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ignored
}

func (s *NameServer) reply(query []byte) []byte {
	const header, typeA, noSuchName = 12, 1, 3
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.silent {
		s.ignored++
		return nil
	}
	var labels []string
	at := header
	for at < len(query) && query[at] != 0 {
		end := min(at+1+int(query[at]), len(query))
		labels, at = append(labels, string(query[at+1:end])), end
	}
	if at+5 > len(query) { // the root label, the type and the class
		return nil
	}
	addresses := s.records[strings.ToLower(strings.Join(labels, "."))]
	reply := slices.Clone(query[:at+5])
	copy(reply[2:], []byte{0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}) // an authoritative answer to one question
	if len(addresses) == 0 {
		reply[3] |= noSuchName
	}
	if binary.BigEndian.Uint16(query[at+1:]) == typeA {
		reply[7] = byte(len(addresses))
		for _, a := range addresses {
			reply = append(reply, 0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4) // the question's name, IN, no TTL, 4 bytes
			reply = append(reply, netip.MustParseAddr(a).AsSlice()...)
		}
	}
	return reply
}
