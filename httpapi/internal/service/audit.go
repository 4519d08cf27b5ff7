package service

import (
	"sync"
	"time"

	"fencepost/httpapi/internal/problem"
)

// auditFields say who asks, from where, and for what.
func (c *Caller) auditFields(more ...any) []any {
	fields := []any{"principal", c.Principal, "from", c.From}
	if c.Via != "" {
		fields = append(fields, "via", c.Via)
	}
	// Excerpt shortens a path of more than MaxEcho bytes.
	return append(append(fields, "method", c.Method, "path", problem.Excerpt(c.Path, problem.MaxEcho)), more...)
}

// AuditOldToken writes a line if the caller uses the old token of a rotation, once a minute for each
// principal: it shows who has yet to change over.
func (c *Caller) AuditOldToken() {
	if !c.Token.Old {
		return
	}
	minute := time.Now().Unix() / 60
	// oldTokens maps each principal to the minute in which it last used its old auth token.
	if last, _ := c.Authorizer.oldTokens.Swap(c.Principal, minute); last != minute {
		c.Authorizer.audit.Info("old token used", c.auditFields()...)
	}
}

// auditCall writes a line about a call that needs the permission admin or backup.
func (c *Caller) auditCall(permission string) {
	if c.Authorizer.access != nil && !c.audited {
		c.audited = true
		c.Authorizer.audit.Info(permission, c.auditFields()...)
	}
}

// auditRefusal writes a line about a refusal. Of very many at a time it leaves some out, and
// says how many: nobody may fill the disk with them.
func (c *Caller) auditRefusal(why string) {
	// more is the number of refusals that were skipped since the last line.
	if more, ok := c.Authorizer.refusals.next(time.Now()); ok {
		c.Authorizer.audit.Warn("refused", c.auditFields("why", why, "left_out_before", more)...)
	}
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
