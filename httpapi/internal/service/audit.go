package service

import (
	"strings"
	"sync"
	"time"
)

// auditAdmin writes a line about what an admin does.
func (c *Caller) auditAdmin() {
	if c.Guard.access != nil && !c.audited {
		c.audited = true
		c.Guard.audit.Info("admin", "principal", c.Principal, "from", c.From, "method", c.Method, "path", shortened(c.Path))
	}
}

// auditRefusal writes a line about a refusal. Of very many at a time it leaves some out, and
// says how many: nobody may fill the disk with them.
func (c *Caller) auditRefusal(why string) {
	if more, ok := c.Guard.refusals.next(time.Now()); ok {
		c.Guard.audit.Warn("refused", "principal", c.Principal, "from", c.From, "method", c.Method, "path", shortened(c.Path), "why", shortened(why), "left_out_before", more)
	}
}

// shortened is the beginning of a text that a client has chosen.
func shortened(s string) string {
	const most = 200
	if len(s) > most {
		s = strings.ToValidUTF8(s[:most], "") + "..."
	}
	return s
}

// refusalsPerSecond is how many refusals are written to the log.
const refusalsPerSecond = 50

// refusalLimit counts the refusals of a second.
type refusalLimit struct {
	mu      sync.Mutex // guards what follows
	second  int64
	written int
	leftOut int // since the last that was written
}

func (l *refusalLimit) next(now time.Time) (leftOut int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := now.Unix(); s != l.second {
		l.second, l.written = s, 0
	}
	if l.written >= refusalsPerSecond {
		l.leftOut++
		return 0, false
	}
	l.written++
	leftOut, l.leftOut = l.leftOut, 0
	return leftOut, true
}
