package hangup

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Closed asks the kernel whether the peer has closed a connection. The context of a request tells
// that only once a goroutine of net/http has run, which takes milliseconds on a busy node.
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
		// POLLRDHUP also sees a close behind unread data, such as the last alert of TLS.
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		closed = err == nil && n > 0
	})
	return closed || err != nil
}
