//go:build !linux

package hangup

import "net"

// Closed needs POLLRDHUP. Without it, only the context of a request tells that its client is gone.
func Closed(net.Conn) bool { return false }
