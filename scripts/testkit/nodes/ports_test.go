package nodes

import (
	"fmt"
	"net"
	"testing"
)

func TestAPortIsReservedOnce(t *testing.T) {
	base, release, err := ReservePorts(0, 100)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	for _, port := range []int{base, base + 100} {
		if lockPort(port) != nil {
			t.Errorf("port %d was reserved twice", port)
		}
	}
	for _, address := range []string{fmt.Sprint("127.0.0.1:", base), "127.0.0.1:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		if lockPort(l.Addr().(*net.TCPAddr).Port) != nil {
			t.Errorf("%s was reserved while in use", l.Addr())
		}
	}
}

func TestPortsOutsideTheRangeAreRefused(t *testing.T) {
	if base, _, err := ReservePorts(lastPort - firstPort + 1); err == nil {
		t.Errorf("got base %d, want an error", base)
	}
}
