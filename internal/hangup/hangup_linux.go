package hangup

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Closed asks the kernel whether the peer has closed a connection. A request's context shows that too, but only once a
// goroutine of net/http has noticed, which takes milliseconds on a busy node.
//
// POLLRDHUP reports the close even if unread data precedes it, such as TLS's closing alert.
func Closed(conn net.Conn) bool { return poll(conn, unix.POLLRDHUP) }

// Unread asks the kernel whether a connection has input that nobody has read yet. A close counts as input.
func Unread(conn net.Conn) bool { return poll(conn, unix.POLLIN) }

func poll(conn net.Conn, event int16) (happened bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		// With the timeout 0, Poll doesn't wait.
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, 0)
		happened = err == nil && n > 0
	})
	return happened || err != nil // Control fails if our own side is closed
}
