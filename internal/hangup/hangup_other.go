//go:build !linux

package hangup

import (
	"net"
	"time"
)

// Closed always returns false, because the check needs Linux's POLLRDHUP. On other systems, only a request's context
// shows that its client has disconnected.
func Closed(net.Conn) bool { return false }

// Unread always returns false, like Closed.
func Unread(net.Conn) bool { return false }

// FailIfSilent does nothing, because it needs Linux's TCP_USER_TIMEOUT.
func FailIfSilent(net.Conn, time.Duration) {}
