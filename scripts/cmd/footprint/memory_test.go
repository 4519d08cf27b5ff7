package main

import (
	"errors"
	"os"
	"testing"
)

func TestMemoryIsReadFromTheRollup(t *testing.T) {
	got, err := parseMemory("00400000-7ffd5a1e9000 ---p 00000000 00:00 0 [rollup]\nRss:  150000 kB\nPss_Dirty:  7 kB\nPss:  140000 kB\nSwapPss:  0 kB\n")

	if want := (memory{resident: 150000, proportional: 140000}); got != want || err != nil {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestMissingFigureIsAnErrorAndNotZero(t *testing.T) {
	if got, err := parseMemory("[rollup]\nRss:  150000 kB\n"); err == nil {
		t.Errorf("got %+v, want an error", got)
	}
}

func TestPeakReportsTheFailureOfTheWork(t *testing.T) {
	if _, err := os.Stat("/proc/self/smaps_rollup"); err != nil {
		t.Skip("needs Linux:", err)
	}
	failed := errors.New("failed")

	peak, err := peakDuring(os.Getpid(), func() error { return failed })

	if !errors.Is(err, failed) || peak.resident == 0 {
		t.Errorf("got %+v, %v, want a size and %v", peak, err, failed)
	}
}
