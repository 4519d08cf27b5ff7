//go:build !linux

package connection

import "net"

// hungUp needs POLLRDHUP. Without it, only the context of a request tells that its client is gone.
func hungUp(net.Conn) bool { return false }
