// Package logpace keeps a lasting fault from flooding the log. Raft, for example, logs each failed
// heartbeat, several times a second for as long as a follower is down.
//
// A line is always logged the first time. While it goes on repeating, it is logged again every five
// minutes, with the number of repetitions that were left out.
package logpace

import (
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

const (
	// remindEvery is how often a repeating line is logged.
	remindEvery = 5 * time.Minute
	// forgetAfter is the pause after which a line counts as new. Raft's longest backoff and timeout together are shorter.
	forgetAfter = time.Minute
	// maxLines is how many different lines are remembered. Beyond that, all count as new again.
	maxLines = 1000
)

// connectionDetails matches the parts of an error that differ from one connection to the next. Those are the ports in
// "10.0.0.1:53124->10.0.0.2:7101", either of which may be the ephemeral one, and the "[pos 123]" by which Raft's
// message decoder says how far it has read. Its one group captures the second host, which identity keeps.
var connectionDetails = regexp.MustCompile(`:\d+->(\S+):\d+|\[pos \d+\]`)

// New paces the warnings and errors of a logger, and all but the debug lines of its sub-logger "raft".
// Any other line at level info reports a change, such as the end of a fault. So it is always logged,
// and all lines count as new after it. At level debug, nothing is paced.
func New(log hclog.Logger) hclog.Logger {
	return &logger{Logger: log, seen: &seenLines{lines: map[string]*line{}}}
}

type logger struct {
	hclog.Logger
	seen      *seenLines
	pacesInfo bool
}

func (l *logger) Named(name string) hclog.Logger {
	return &logger{Logger: l.Logger.Named(name), seen: l.seen, pacesInfo: l.pacesInfo || name == "raft"}
}

func (l *logger) Info(message string, args ...any)  { l.Log(hclog.Info, message, args...) }
func (l *logger) Warn(message string, args ...any)  { l.Log(hclog.Warn, message, args...) }
func (l *logger) Error(message string, args ...any) { l.Log(hclog.Error, message, args...) }

func (l *logger) Log(level hclog.Level, message string, args ...any) {
	switch {
	case level < hclog.Info || l.IsDebug():
		l.Logger.Log(level, message, args...)
	case level == hclog.Info && !l.pacesInfo:
		logCounts(l.seen.forgetAll())
		l.Logger.Log(level, message, args...)
	default:
		due, leftOut, ended := l.seen.note(l.identity(message, args), l.Logger, message)
		logCounts(ended)
		if leftOut > 0 {
			args = append(slices.Clip(args), "repeated", leftOut)
		}
		if due {
			l.Logger.Log(level, message, args...)
		}
	}
}

// identity is equal for lines that differ only in what changes with each attempt: durations, and
// the details of one connection.
func (l *logger) identity(message string, args []any) string {
	var text strings.Builder
	fmt.Fprint(&text, l.Name(), "\x00", message)
	for _, arg := range args {
		if _, isDuration := arg.(time.Duration); isDuration {
			continue
		}
		if remote, isAddress := arg.(*net.TCPAddr); isAddress { // of an accepted connection
			arg = remote.IP
		}
		fmt.Fprint(&text, "\x00", connectionDetails.ReplaceAllString(fmt.Sprint(arg), "->$1"))
	}
	return text.String()
}

// logCounts accounts for the last repetitions of lines that have ended.
func logCounts(ended []*line) {
	slices.SortFunc(ended, func(a, b *line) int { return a.seen.Compare(b.seen) })
	for _, e := range ended {
		if e.leftOut > 0 {
			e.log.Info("left out repetitions of a line", "line", e.message, "repeated", e.leftOut, "last", e.seen.UTC().Format(time.RFC3339))
		}
	}
}

type line struct {
	log          hclog.Logger
	message      string
	logged, seen time.Time
	leftOut      int // since it was logged
}

// seenLines is shared by a logger and its sub-loggers.
type seenLines struct {
	mu    sync.Mutex       // guards lines
	lines map[string]*line // by identity
}

// note counts a line. If it is due, leftOut is how often it was not. It also returns the lines that it has forgotten.
func (s *seenLines) note(identity string, log hclog.Logger, message string) (due bool, leftOut int, ended []*line) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	full := len(s.lines) >= maxLines
	for id, l := range s.lines {
		if full || now.Sub(l.seen) >= forgetAfter {
			ended = append(ended, l)
			delete(s.lines, id)
		}
	}
	l := s.lines[identity]
	if l == nil {
		s.lines[identity] = &line{log: log, message: message, logged: now, seen: now}
		return true, 0, ended
	}
	l.seen = now
	if now.Sub(l.logged) < remindEvery {
		l.leftOut++
		return false, 0, ended
	}
	leftOut = l.leftOut
	l.leftOut = 0
	l.logged = now
	return true, leftOut, ended
}

func (s *seenLines) forgetAll() []*line {
	s.mu.Lock()
	defer s.mu.Unlock()
	ended := slices.Collect(maps.Values(s.lines))
	clear(s.lines)
	return ended
}
