package call

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"
)

// This file logs warnings about outages. A wait or a watch may retry for a long time without returning an error, so the
// log is the only place where the program's operator can see why. Repeated warnings are suppressed.

const (
	// warnAfter is how long the attempts of a wait must keep failing before a warning is logged. It is longer than a
	// failover takes.
	warnAfter = 2 * time.Second
	// warnAgainAfter is how long a cause that was logged is not logged again.
	warnAgainAfter = 5 * time.Minute
	// maxCauses is how many different causes may be logged within that time.
	maxCauses = 8
)

// A failureStreak is a series of failed attempts of one wait or watch.
type failureStreak struct {
	began time.Time // when the first attempt of the series failed; zero if none has
}

// add records an attempt that has just failed, and reports whether the streak has lasted long enough for a warning.
func (s *failureStreak) add(attemptBegan time.Time) bool {
	// A request of a wait normally stays open for PollTime. At a hung node, failed probes would end it much sooner. So
	// if the attempt stayed open for over half of PollTime, the node was working, and this failure begins a new streak.
	nodeWorked := time.Since(attemptBegan) > PollTime/2
	if s.began.IsZero() || nodeWorked {
		s.began = time.Now()
	}
	return time.Since(s.began) >= warnAfter
}

// outageLog remembers which causes were logged, for all calls of a client. The zero value is ready for use.
type outageLog struct {
	mu      sync.Mutex           // guards what follows
	logged  map[string]time.Time // when each cause was last logged
	writing int                  // the number of warnings that are still being written; at most maxCauses
}

// WarnOfOutage logs err as the reason why a long-running call gets no answer, unless the same cause was logged
// recently. It logs in the background, because the application's logger may block.
func (c *Caller) WarnOfOutage(err error) { c.warn("no node is usable, still trying", err) }

// WarnOfLostRoute is like WarnOfOutage, but for a 404 from a proxy, after the client has reached the cluster before. An
// ingress answers 404 while it is being reconfigured.
func (c *Caller) WarnOfLostRoute(err error) {
	c.warn("a proxy has no route to the cluster, still trying", err, "status", http.StatusNotFound)
}

func (c *Caller) warn(message string, err error, attrs ...any) {
	isNew := c.outages.add(causeOf(err))
	if isNew {
		// This is a bare goroutine, and not one of the client's background tasks (c.Tasks). The client's Close waits
		// for those, so a blocked logger would block it.
		go func() {
			defer c.outages.written()
			c.Log.Warn(message, append(attrs, "cause", err)...)
		}()
	}
}

// written records that the logger has finished writing a warning.
func (o *outageLog) written() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writing--
}

// add reports whether to log a warning for cause now. If so, it records the cause, and its caller must call the method
// written when the warning has been logged.
func (o *outageLog) add(cause string) (isNew bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.logged, func(_ string, at time.Time) bool { return time.Since(at) >= warnAgainAfter })
	_, loggedRecently := o.logged[cause]
	tooManyCauses := len(o.logged) >= maxCauses
	loggerStuck := o.writing >= maxCauses
	if loggedRecently || tooManyCauses || loggerStuck {
		return false
	}
	if o.logged == nil {
		o.logged = make(map[string]time.Time)
	}
	o.logged[cause] = time.Now()
	o.writing++
	return true
}

// causeOf returns a string by which similar errors are grouped: the first 30 characters of the innermost error. The
// rest of an error's text varies with the node, the port and the time.
func causeOf(err error) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return fmt.Sprintf("%.30v", err)
}
