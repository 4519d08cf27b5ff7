//go:build !linux

package main

import "time"

// processorTime is unknown here. The fleet fails anyway when it counts connections.
func processorTime(int) time.Duration { return 0 }
