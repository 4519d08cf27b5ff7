package server

import (
	"fmt"
	"net"
)

// ReserveAddress returns a loopback address with a free port, for a listener that starts later. To reserve the port,
// it leaves a closed connection on it. While that connection is in TIME_WAIT, the kernel gives the port only to a
// listener that asks for it by number.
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
	return l.Addr().String(), accepted.Close() // close this end first, so that it is the one in TIME_WAIT
}

// devAddresses returns a loopback address for each node of a dev cluster, with consecutive ports from firstPort. If
// firstPort is 0, it chooses free ports.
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
