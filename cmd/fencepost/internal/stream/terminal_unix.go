//go:build unix

package stream

import "golang.org/x/sys/unix"

// isTerminal asks for the terminal's foreground process group. That fails unless fd is the controlling terminal.
func isTerminal(fd uintptr) bool {
	_, err := unix.IoctlGetInt(int(fd), unix.TIOCGPGRP)
	return err == nil
}
