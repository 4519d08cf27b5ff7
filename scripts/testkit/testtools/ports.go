package testtools

import (
	"fmt"
	"testing"

	"fencepost/scripts/testkit/nodes"
)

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
	base, release, err := nodes.ReservePorts(offsets...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return base
}
