package server

import (
	"net"
	"testing"
)

// Without the reservation, the kernel would repeat a port about nine times among so many.
func TestAReservedPortGoesOnlyToWhoNamesIt(t *testing.T) {
	seen := map[string]bool{}
	var address string
	for range 500 {
		var err error
		if address, err = ReserveAddress(); err != nil || seen[address] {
			t.Fatalf("%s after %d others: %v", address, len(seen), err)
		}
		seen[address] = true
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
}
