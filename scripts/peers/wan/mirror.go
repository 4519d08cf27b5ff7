package wan

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"
)

const (
	mtu = 1500 // the default of a TUN device, and of Ethernet
	// queuedPackets limits the packets in flight, and those that wait in the device.
	queuedPackets = 1 << 14

	// Offsets in an IPv4 packet without options.
	protocolAt        = 9
	sourceAt          = 12
	destinationAt     = 16
	destinationPortAt = 22
	headerBytes       = 40 // with TCP's
)

// Counts are what a link has carried so far.
type Counts struct {
	Packets, Lost                  int64
	BytesToTarget, BytesFromTarget int64 // of the packets that were not lost, with their headers
}

// A mirror sends packets back to where they came from, late or never.
type mirror struct {
	mu     sync.Mutex // guards all fields
	loss   float64
	counts Counts
}

// SetLoss sets the probability that a packet is lost, in each direction.
func (m *mirror) SetLoss(loss float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loss = loss
}

// Counts returns the totals since the link was created.
func (m *mirror) Counts() Counts {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.counts
}

type delayedPacket struct {
	data []byte
	due  time.Time
}

// reflect returns once the device is closed.
func (m *mirror) reflect(device io.ReadWriter, delay time.Duration) {
	inFlight := make(chan delayedPacket, queuedPackets)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, mtu)
		for {
			n, err := device.Read(buffer)
			if err != nil {
				return
			}
			if packet := buffer[:n]; isTCP(packet) && m.admit(packet) {
				inFlight <- delayedPacket{withSwappedAddresses(packet), time.Now().Add(delay)}
			}
		}
	}()
	for packet := range inFlight {
		time.Sleep(time.Until(packet.due))
		_, _ = device.Write(packet.data) // a closed device also ends the reader
	}
}

// admit counts a packet, and returns false if it is to be lost.
func (m *mirror) admit(packet []byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts.Packets++
	switch {
	case rand.Float64() < m.loss:
		m.counts.Lost++
		return false
	case binary.BigEndian.Uint16(packet[destinationPortAt:]) == exitPort:
		m.counts.BytesToTarget += int64(len(packet))
	default:
		m.counts.BytesFromTarget += int64(len(packet))
	}
	return true
}

func isTCP(packet []byte) bool {
	const ipv4WithoutOptions = 0x45
	return len(packet) >= headerBytes && packet[0] == ipv4WithoutOptions && packet[protocolAt] == syscall.IPPROTO_TCP
}

// withSwappedAddresses returns a copy. Its checksums stay valid, because they are sums.
func withSwappedAddresses(packet []byte) []byte {
	swapped := bytes.Clone(packet)
	copy(swapped[sourceAt:], packet[destinationAt:][:4])
	copy(swapped[destinationAt:], packet[sourceAt:][:4])
	return swapped
}
