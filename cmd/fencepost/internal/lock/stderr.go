//go:build unix

package lock

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// WithoutSignals wraps stderr for this process's own messages. A write to the result neither kills this process with
// SIGPIPE, nor stops it with SIGTTOU. A job's signal handling stays as it is, and a write to a closed stdout still
// kills this process.
func WithoutSignals(stderr io.Writer) io.Writer {
	// Go dies of a broken pipe only on descriptors 1 and 2, so write to a duplicate with a higher number.
	const lowestFD = 3
	if stderr == os.Stderr {
		if fd, err := unix.FcntlInt(uintptr(unix.Stderr), unix.F_DUPFD_CLOEXEC, lowestFD); err == nil {
			stderr = os.NewFile(uintptr(fd), os.Stderr.Name())
		}
	}
	return backgroundWriter{stderr}
}

// A backgroundWriter can write to the terminal while the command is in the foreground, and lock is not.
type backgroundWriter struct{ io.Writer }

func (w backgroundWriter) Write(message []byte) (n int, err error) {
	withoutSIGTTOU(func() { n, err = w.Writer.Write(message) })
	return n, err
}
