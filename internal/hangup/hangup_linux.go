package hangup

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Closed asks the kernel whether the peer has closed a connection. A request's context shows that too, but only once a
// goroutine of net/http has noticed, which takes milliseconds on a busy node.
//
// POLLRDHUP reports the close even if unread data precedes it, such as TLS's closing alert.
func Closed(conn net.Conn) bool { return poll(conn, unix.POLLRDHUP) }

// Unread asks the kernel whether a connection has input that nobody has read yet. A close counts as input.
func Unread(conn net.Conn) bool { return poll(conn, unix.POLLIN) }

// FailIfSilent has the kernel probe a TCP connection each second, and fail it if the peer's kernel acknowledges nothing
// for the timeout. A peer whose process is only frozen keeps its connection.
func FailIfSilent(conn net.Conn, timeout time.Duration) {
	if socket, ok := conn.(*net.TCPConn); ok {
		// These calls fail only if the connection is closed already.
		_ = socket.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second})
		raw, _ := socket.SyscallConn()
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
		})
	}
}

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
