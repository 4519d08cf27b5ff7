package wan

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	threadNamespace = "/proc/thread-self/ns/net"
	deviceName      = "wan"
)

func newNamespace() (*namespace, error) {
	n := new(namespace)
	unshare := func() error { return unix.Unshare(unix.CLONE_NEWNET) }
	if err := visit(unshare, n.setUp); err != nil {
		_ = n.close() // its files may not be open yet
		return nil, fmt.Errorf("creating a network namespace with a TUN device: %w", err)
	}
	return n, nil
}

func (n *namespace) setUp() (err error) {
	n.handle, err = os.Open(threadNamespace)
	if err != nil {
		return err
	}
	n.device, err = openDevice()
	if err != nil {
		return err
	}
	script := fmt.Sprintf("address add %s peer %s dev %s\n", localIP, remoteIP, deviceName)
	script += fmt.Sprintf("link set %s txqueuelen %d up\n", deviceName, queuedPackets)
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(script)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip: %w: %s", err, output)
	}
	return nil
}

func openDevice() (*os.File, error) {
	request, err := unix.NewIfreq(deviceName)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	// Go's poller must not see the descriptor before it has a device.
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), deviceName), nil
}

// run calls the function in the namespace. The sockets that it opens stay there.
func (n *namespace) run(do func() error) error {
	return visit(func() error { return enter(n.handle) }, do)
}

// visit moves this thread to another namespace for one call. The thread must come back and live on:
// its exit would kill the servers that it has started.
func visit(move, do func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	home, err := os.Open(threadNamespace)
	if err != nil {
		return err
	}
	defer home.Close()
	if err := move(); err != nil {
		return err
	}
	result := do()
	if err := enter(home); err != nil {
		panic(fmt.Errorf("returning from a network namespace: %w", err))
	}
	return result
}

func enter(handle *os.File) error { return unix.Setns(int(handle.Fd()), unix.CLONE_NEWNET) }
