package cluster

import "testing"

// sized returns a test's size with -short, or without. A minute of fake time costs about half a
// second of processor time, because every heartbeat and probe is still computed.
func sized[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}
