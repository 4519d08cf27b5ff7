package testtools

import (
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
	"testing"
)

// Tests take ports above those that the demo and cluster.sh choose, and below those that the
// kernel gives to outgoing connections: either could take the port of a node that is down.
const firstPort, lastPort = 30_100, 32_767

// Ports reserves TCP ports of 127.0.0.1 until the test ends. No other test gets them,
// in this process or another, even while nothing listens on them.
func Ports(t testing.TB, count int) (ports []int) {
	t.Helper()
	for range count {
		ports = append(ports, BasePort(t, 0))
	}
	return ports
}

// DeadURL is a URL at which nothing listens. The port of a closed httptest.Server won't do:
// the kernel may give it to another test.
func DeadURL(t testing.TB) string {
	t.Helper()
	return fmt.Sprint("http://127.0.0.1:", BasePort(t, 0))
}

// BasePort is like Ports for ports at fixed distances: it reserves base+offset for each offset.
func BasePort(t testing.TB, offsets ...int) (base int) {
	t.Helper()
search:
	for range 1000 {
		base = firstPort + rand.IntN(lastPort-firstPort+1)
		for _, offset := range offsets {
			if base+offset > lastPort || !reserve(t, base+offset) {
				continue search
			}
		}
		return base
	}
	t.Fatalf("no free ports from %d to %d", firstPort, lastPort)
	return 0
}

// reserve uses the UDP port of the same number as a lock, which the kernel releases if the test crashes.
func reserve(t testing.TB, port int) bool {
	loopback := [4]byte{127, 0, 0, 1}
	lock, err := net.ListenUDP("udp4", &net.UDPAddr{IP: loopback[:], Port: port})
	if err != nil {
		return false
	}
	t.Cleanup(func() { lock.Close() })
	// A child that a parallel test forks now would inherit the probe, and keep the port busy.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	probe, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(probe)
	return syscall.Bind(probe, &syscall.SockaddrInet4{Addr: loopback, Port: port}) == nil
}
