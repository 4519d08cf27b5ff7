package logpace

import (
	"slices"
	"time"
)

const (
	// problemsQuiet is the least time between two log messages about problems. If the problems are unchanged,
	// they are repeated after problemsReminder.
	problemsQuiet    = 3 * time.Second
	problemsReminder = 30 * time.Second
)

// Problems limits how often lasting problems are logged. The zero value logs the first ones at once.
type Problems struct {
	logged []string  // the problems that were logged last
	at     time.Time // when they were logged, or when the quiet period began
}

// QuietProblems returns a Problems that begins with a quiet period.
func QuietProblems() Problems { return Problems{at: time.Now()} }

// Due reports whether problems should be logged now. If so, it records them as logged.
func (l *Problems) Due(problems []string) bool {
	pause := problemsQuiet
	if slices.Equal(problems, l.logged) {
		pause = problemsReminder
	}
	if len(problems) == 0 || time.Since(l.at) < pause {
		return false
	}
	l.logged, l.at = problems, time.Now()
	return true
}
