package hangup

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Closed asks the kernel whether the peer has closed a connection. A request's context shows that too, but only once a
// goroutine of net/http has noticed, which takes milliseconds on a busy node.
func Closed(conn net.Conn) (closed bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		// POLLRDHUP reports the close even if unread data precedes it, such as TLS's closing alert. With the timeout 0,
		// Poll doesn't wait.
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		closed = err == nil && n > 0
	})
	return closed || err != nil // Control fails if our own side is closed
}
