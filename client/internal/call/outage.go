package call

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"
)

const (
	// warnAfter is how long the attempts of a wait must fail before that is logged. A failover takes less.
	warnAfter = 2 * time.Second
	// The same cause is logged again after warnAgainAfter, and at most maxCauses in that time.
	warnAgainAfter = 5 * time.Minute
	maxCauses      = 8
)

// A failureStreak is a series of failed attempts of one wait or watch.
type failureStreak struct {
	began time.Time
}

// add counts an attempt that has just failed, and reports whether the streak is worth a warning.
func (s *failureStreak) add(attemptBegan time.Time) bool {
	worked := time.Since(attemptBegan) > PollTime/2 // probes would have ended it at a node that hangs
	if s.began.IsZero() || worked {
		s.began = time.Now()
	}
	return time.Since(s.began) >= warnAfter
}

// outageLog remembers which causes were logged, for all calls of a client. The zero value is ready for use.
type outageLog struct {
	mu      sync.Mutex // guards what follows
	logged  map[string]time.Time
	writing int // warnings that the log has not taken yet; at most maxCauses
}

// WarnOfOutage logs why a call that may go on for long gets no answer, unless that was logged recently.
// It does not wait for the log, which may block.
func (c *Caller) WarnOfOutage(err error) { c.warn("no node is usable, still trying", err) }

// WarnOfLostRoute is WarnOfOutage for a proxy's 404.
func (c *Caller) WarnOfLostRoute(err error) {
	c.warn("a proxy has no route to the cluster, still trying", err, "status", http.StatusNotFound)
}

func (c *Caller) warn(message string, err error, attrs ...any) {
	isNew := c.outages.add(causeOf(err))
	if isNew {
		go func() { // not one of the Tasks, since Close waits for those
			defer c.outages.written()
			c.Log.Warn(message, append(attrs, "cause", err)...)
		}()
	}
}

func (o *outageLog) written() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writing--
}

func (o *outageLog) add(cause string) (isNew bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.logged, func(_ string, at time.Time) bool { return time.Since(at) >= warnAgainAfter })
	if _, known := o.logged[cause]; known || len(o.logged) >= maxCauses || o.writing >= maxCauses {
		return false
	}
	if o.logged == nil {
		o.logged = make(map[string]time.Time)
	}
	o.logged[cause] = time.Now()
	o.writing++
	return true
}

// causeOf returns what failures of one kind have in common: the beginning of the innermost error.
// The rest differs by node, port and time.
func causeOf(err error) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return fmt.Sprintf("%.30v", err)
}
