package transport

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Each waiting acquire and each watch occupies a connection for a long time. Together they must not
// use up the process's file descriptors, or a renewal could not connect. So they leave the last
// eighth of the descriptors alone, up to maxReserved.
const maxReserved = 64

// OutOfDescriptors reports whether a request was not sent because this process has no file descriptor
// for it. That says nothing about the node.
func OutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// leaveReserve refuses a new socket that has one of the reserved descriptors. The kernel hands out the
// lowest free number, so that also counts what other clients and the application have open.
func leaveReserve(_, _ string, socket syscall.RawConn) error {
	limit, known := descriptorLimit()
	if !known {
		return nil
	}
	var descriptor uint64
	err := socket.Control(func(fd uintptr) { descriptor = uint64(fd) })
	if err != nil {
		return err
	}
	reserved := min(limit/8, maxReserved)
	if descriptor >= limit-reserved {
		return fmt.Errorf("%w: the last %d of this process's %d are kept for renewals; raise ulimit -n, or wait for fewer leases at once",
			syscall.EMFILE, reserved, limit)
	}
	return nil
}

// DescriptorsUsed returns which part of its descriptors the process uses at least, from 0 to 1. It goes by the lowest free number.
func DescriptorsUsed() float64 {
	limit, known := descriptorLimit()
	if !known {
		return 0
	}
	probe, err := os.Open(os.DevNull)
	if OutOfDescriptors(err) {
		return 1
	}
	if err != nil {
		return 0
	}
	defer probe.Close()
	return float64(probe.Fd()) / float64(limit)
}
