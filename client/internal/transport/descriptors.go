package transport

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Each waiting acquire and each watch occupies a connection for a long time. Together they must not use up the
// process's file descriptors, or a renewal could not connect. So some descriptors are a reserve, which those
// connections may not use: the eighth with the highest numbers, but no more than maxReserved descriptors.
const maxReserved = 64

// OutOfDescriptors reports whether a request was not sent because this process has no file descriptor
// for it. That says nothing about the node.
func OutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// refuseReservedDescriptor is a net.Dialer's Control function that fails if the new socket's descriptor is in the
// reserve. The kernel assigns the lowest free number, so a high number shows that the process as a whole is short of
// descriptors, whether this client, another client or the application uses them.
func refuseReservedDescriptor(_, _ string, socket syscall.RawConn) error {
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

// DescriptorsUsed estimates the fraction of its file descriptors that the process uses, from 0 to 1. It opens a file to
// learn the lowest free number, so the result is a lower bound. It returns 0 if it can't tell.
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
