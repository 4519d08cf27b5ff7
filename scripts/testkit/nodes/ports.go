package nodes

import (
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
)

// These ports lie above those that the demo and cluster.sh choose, and below those that the
// kernel gives to outgoing connections: either could take the port of a node that is down.
const firstPort, lastPort = 30_100, 32_767

// ReservePorts reserves the loopback TCP port base+offset for each offset, until release is called.
// No other caller gets these ports, in this process or another, even while nothing listens on them.
func ReservePorts(offsets ...int) (base int, release func(), err error) {
	var locks []*net.UDPConn
	release = func() {
		for _, lock := range locks {
			lock.Close()
		}
		locks = nil
	}
	for range 1000 {
		base = firstPort + rand.IntN(lastPort-firstPort+1)
		for _, offset := range offsets {
			if port := base + offset; port >= firstPort && port <= lastPort {
				if lock := lockPort(port); lock != nil {
					locks = append(locks, lock)
				}
			}
		}
		if len(locks) == len(offsets) {
			return base, release, nil
		}
		release()
	}
	return 0, nil, fmt.Errorf("no free ports from %d to %d", firstPort, lastPort)
}

// lockPort uses the UDP port of the same number as a lock, which the kernel releases if the
// process crashes. It returns nil if the port is reserved or in use.
func lockPort(port int) *net.UDPConn {
	loopback := [4]byte{127, 0, 0, 1}
	lock, err := net.ListenUDP("udp4", &net.UDPAddr{IP: loopback[:], Port: port})
	if err != nil {
		return nil
	}
	// A child that another goroutine forks now would inherit the probe, and keep the port busy.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	probe, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err == nil {
		defer syscall.Close(probe)
		err = syscall.Bind(probe, &syscall.SockaddrInet4{Addr: loopback, Port: port})
	}
	if err != nil {
		lock.Close()
		return nil
	}
	return lock
}
