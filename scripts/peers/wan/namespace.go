package wan

import (
	"errors"
	"os"
)

// A namespace is a network namespace whose only route leads to a TUN device.
type namespace struct {
	handle, device *os.File
}

func (n *namespace) close() error { return errors.Join(n.device.Close(), n.handle.Close()) }
