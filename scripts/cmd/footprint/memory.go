package main

import (
	"fmt"
	"os"
	"strings"
	"time"
)

const sampleInterval = 100 * time.Millisecond

// memory is what a process uses, in KiB. The proportional size divides shared pages among the processes
// that share them. Here those are the pages of the program, which all nodes run.
type memory struct {
	resident, proportional int
}

func readMemory(pid int) (memory, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	if err != nil {
		return memory{}, fmt.Errorf("reading a node's memory, which needs Linux: %w", err)
	}
	return parseMemory(string(text))
}

func parseMemory(rollup string) (memory, error) {
	var m memory
	for label, kib := range map[string]*int{"Rss": &m.resident, "Pss": &m.proportional} {
		_, rest, _ := strings.Cut(rollup, "\n"+label+":")
		if _, err := fmt.Sscanf(rest, "%d kB", kib); err != nil {
			return memory{}, fmt.Errorf("no %s in smaps_rollup: %w", label, err)
		}
	}
	return m, nil
}

// peakDuring samples the process's memory until work returns.
func peakDuring(pid int, work func() error) (memory, error) {
	done := make(chan error, 1)
	go func() { done <- work() }()
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	var peak memory
	for {
		now, err := readMemory(pid)
		if err != nil {
			<-done
			return memory{}, err
		}
		peak.resident = max(peak.resident, now.resident)
		peak.proportional = max(peak.proportional, now.proportional)
		select {
		case err := <-done:
			return peak, err
		case <-ticker.C:
		}
	}
}
