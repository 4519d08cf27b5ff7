//go:build !unix

package transport

// descriptorLimit reports that the limit on file descriptors is unknown on this system.
func descriptorLimit() (limit uint64, known bool) { return 0, false }
