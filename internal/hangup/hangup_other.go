//go:build !linux

package hangup

import "net"

// Closed always returns false, because the check needs Linux's POLLRDHUP. On other systems, only a request's context
// shows that its client has disconnected.
func Closed(net.Conn) bool { return false }

// Unread always returns false, like Closed.
func Unread(net.Conn) bool { return false }
