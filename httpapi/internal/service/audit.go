package service

import (
	"sync"
	"time"

	"fencepost/httpapi/internal/problem"
)

// This file writes the audit log: refusals for lack of permission, admin and backup calls, and uses of old auth
// tokens.
//
// While an auth token is being rotated, both the old and the new one are accepted. A Caller is the sender of one
// request. All Callers share an Authorizer, which holds the permissions (access; nil if the cluster has none) and the
// audit log (audit).

// auditFields returns the log fields that identify the caller and its request, followed by more.
func (c *Caller) auditFields(more ...any) []any {
	fields := []any{"principal", c.Principal, "from", c.From}
	if c.Via != "" {
		fields = append(fields, "via", c.Via) // the node that forwarded the request
	}
	return append(append(fields, "method", c.Method, "path", problem.Excerpt(c.Path, problem.MaxEcho)), more...)
}

// AuditOldToken logs that the caller has used the old auth token of a rotation, if it has. That shows operators who
// has yet to switch to the new one. It logs at most once a minute for each principal.
func (c *Caller) AuditOldToken() {
	if !c.Token.Old {
		return
	}
	minute := time.Now().Unix() / 60
	if last, _ := c.Authorizer.oldTokenMinutes.Swap(c.Principal, minute); last != minute {
		c.Authorizer.audit.Info("old token used", c.auditFields()...)
	}
}

// auditCall logs a call that needs the permission "admin" or "backup". It logs each request only once, and nothing if
// the cluster has no permissions.
func (c *Caller) auditCall(permission string) {
	if c.Authorizer.access != nil && !c.audited {
		c.audited = true
		c.Authorizer.audit.Info(permission, c.auditFields()...)
	}
}

// auditRefusal logs a refusal. So that nobody can fill the disk with refusals, it skips those above refusalsPerSecond.
// The next line that it writes says how many were skipped.
func (c *Caller) auditRefusal(why string) {
	if leftOut, ok := c.Authorizer.refusals.next(time.Now()); ok {
		c.Authorizer.audit.Warn("refused", c.auditFields("why", why, "left_out_before", leftOut)...)
	}
}

// refusalsPerSecond is the most refusals that are logged in one second.
const refusalsPerSecond = 50

// refusalLimit limits the rate at which refusals are logged.
type refusalLimit struct {
	mu      sync.Mutex // guards the fields below
	second  int64      // the second that is being counted, as Unix time
	written int        // refusals logged in that second
	leftOut int        // refusals skipped since the last one that was logged
}

// next counts a refusal, and reports whether to log it. If so, leftOut is how many were skipped before it.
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
