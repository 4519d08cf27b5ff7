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
	// forgetAfter is how long a line must be absent to count as new again. It is longer than the longest time between
	// two of Raft's retries, so the line of a lasting fault is never forgotten.
	forgetAfter = time.Minute
	// maxLines is how many different lines are remembered. Beyond that, all count as new again.
	maxLines = 1000
)

// connectionDetails matches the parts of an error that differ from one connection to the next. Those are the ports in
// "10.0.0.1:53124->10.0.0.2:7101", either of which may be the ephemeral one, and the "[pos 123]" by which Raft's
// message decoder says how far it has read. Its one group captures the second host, which identity keeps.
var connectionDetails = regexp.MustCompile(`:\d+->(\S+):\d+|\[pos \d+\]`)

// New wraps a logger so that it "paces" warnings and errors: it leaves out their repetitions, as the package's comment
// describes. For the sub-logger named "raft", it also paces lines at level info.
//
// Outside that sub-logger, a line at level info reports a change, such as the end of a fault. So such a line is always
// logged, and all lines count as new after it. If the logger's level is debug, nothing is paced.
func New(log hclog.Logger) hclog.Logger {
	return &logger{Logger: log, seen: &seenLines{lines: map[string]*line{}}}
}

type logger struct {
	hclog.Logger
	seen      *seenLines
	pacesInfo bool // true for the sub-logger "raft" and its descendants
}

func (l *logger) Named(name string) hclog.Logger {
	return &logger{Logger: l.Logger.Named(name), seen: l.seen, pacesInfo: l.pacesInfo || name == "raft"}
}

func (l *logger) Info(message string, args ...any)  { l.Log(hclog.Info, message, args...) }
func (l *logger) Warn(message string, args ...any)  { l.Log(hclog.Warn, message, args...) }
func (l *logger) Error(message string, args ...any) { l.Log(hclog.Error, message, args...) }

func (l *logger) Log(level hclog.Level, message string, args ...any) {
	switch {
	case level < hclog.Info || l.IsDebug(): // never paced
		l.Logger.Log(level, message, args...)
	case level == hclog.Info && !l.pacesInfo: // reports a change
		logCounts(l.seen.forgetAll())
		l.Logger.Log(level, message, args...)
	default: // paced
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

// identity returns the text by which repetitions of a line are recognized. It leaves out what changes with each attempt:
// durations, and the details of one connection.
func (l *logger) identity(message string, args []any) string {
	var text strings.Builder
	fmt.Fprint(&text, l.Name(), "\x00", message)
	for _, arg := range args {
		if _, isDuration := arg.(time.Duration); isDuration {
			continue
		}
		if remote, isAddress := arg.(*net.TCPAddr); isAddress { // the peer of an accepted connection: drop its ephemeral port
			arg = remote.IP
		}
		fmt.Fprint(&text, "\x00", connectionDetails.ReplaceAllString(fmt.Sprint(arg), "->$1"))
	}
	return text.String()
}

// logCounts logs, for each forgotten line, how many repetitions were left out since it was last logged.
func logCounts(ended []*line) {
	slices.SortFunc(ended, func(a, b *line) int { return a.seen.Compare(b.seen) })
	for _, e := range ended {
		if e.leftOut > 0 {
			e.log.Info("left out repetitions of a line", "line", e.message, "repeated", e.leftOut, "last", e.seen.UTC().Format(time.RFC3339))
		}
	}
}

// A line is a log line that has occurred recently.
type line struct {
	log          hclog.Logger
	message      string
	logged, seen time.Time // when it was last logged, and when it last occurred
	leftOut      int       // the repetitions since it was last logged
}

// seenLines is shared by a logger and its sub-loggers.
type seenLines struct {
	mu    sync.Mutex       // guards lines
	lines map[string]*line // by identity
}

// note records an occurrence of a line, and reports whether it is due to be logged. If so, leftOut is the number of
// repetitions since it was last logged. note also forgets the lines that have stopped occurring, or all lines if there
// are too many. It returns the forgotten lines as ended.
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
