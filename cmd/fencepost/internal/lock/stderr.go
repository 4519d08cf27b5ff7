//go:build unix

package lock

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// WithoutSignals returns a writer to stderr whose writes neither end this process with SIGPIPE, nor stop it
// with SIGTTOU. A job inherits nothing of it, and a closed stdout still ends the process.
func WithoutSignals(stderr io.Writer) io.Writer {
	const firstFree = 3 // Go dies of a broken pipe only on descriptors 1 and 2
	if stderr == os.Stderr {
		if fd, err := unix.FcntlInt(uintptr(unix.Stderr), unix.F_DUPFD_CLOEXEC, firstFree); err == nil {
			stderr = os.NewFile(uintptr(fd), os.Stderr.Name())
		}
	}
	return backgroundWriter{stderr}
}

// backgroundWriter may write to a terminal that the command has.
type backgroundWriter struct{ io.Writer }

func (w backgroundWriter) Write(message []byte) (n int, err error) {
	inBackground(func() { n, err = w.Writer.Write(message) })
	return n, err
}
