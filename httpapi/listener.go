package httpapi

import "net"

// Yielding returns l.
//
// Deprecated: Serve on l directly. The handler's admission control needs no help from the listener.
func Yielding(l net.Listener) net.Listener { return l }
