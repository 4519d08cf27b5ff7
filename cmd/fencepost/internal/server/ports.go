package server

import (
	"fmt"
	"net"
)

// ReserveAddress has the kernel choose a port, and leaves a closed connection on it. For as long
// as that is in TIME_WAIT, the kernel gives the port only to a listener that names it.
func ReserveAddress() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		return "", err
	}
	defer dialed.Close()
	accepted, err := l.Accept()
	if err != nil {
		return "", err
	}
	return l.Addr().String(), accepted.Close() // the end that closes first keeps the port
}

// devAddresses returns the addresses of a dev cluster's nodes, from firstPort on. 0 stands for free ports.
func devAddresses(nodes, firstPort int) ([]string, error) {
	addresses := make([]string, nodes)
	for i := range addresses {
		if firstPort != 0 {
			addresses[i] = fmt.Sprintf("127.0.0.1:%d", firstPort+i)
			continue
		}
		var err error
		if addresses[i], err = ReserveAddress(); err != nil {
			return nil, fmt.Errorf("find a free port: %w", err)
		}
	}
	return addresses, nil
}
