package service

import (
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// MayLookBack checks that the caller may see the history of a name, or of all that begin with it.
func (c *Caller) MayLookBack(name string) error {
	if c.allowed(access.Watch, name) {
		return nil
	}
	return c.May(access.Read, name)
}

// maySee reports whether the caller may read or watch a name.
func (c *Caller) maySee(name string) bool {
	return c.unrestricted() || c.allowed(access.Read, name) || c.allowed(access.Watch, name)
}

// Redact takes from a refusal what the caller may not see. It is found under a key and under leases, and a
// permission for one of those names is none for the others.
func (c *Caller) Redact(e *wire.Event) {
	key := PermissionName(e.Key)
	// Hide the current holder if the caller may not see the writer's lease. If that lease is unknown, the key's lease
	// decides instead.
	if e.WriterLease == "" && !c.maySee(e.Lease) || e.WriterLease != "" && !c.maySee(e.WriterLease) {
		e.CurrentHolder, e.CurrentToken = "", 0
	}
	if !c.maySee(e.WriterLease) {
		// The caller may not see the writer's lease. Hide who held the refused token in two cases:
		//   - It is a stale token of another lease than the key's. Anybody can send a write with such a token, and
		//     must not learn from the event who held it.
		//   - The caller may not watch the key. Those who watch a key are told who wrote to it.
		otherLease, staleToken := e.WriterLease != e.Lease, e.Reason == wire.ReasonNotOnRecord || e.Reason == wire.ReasonNewerIssued
		if otherLease && staleToken || !c.allowed(access.Watch, key) {
			e.Holder = ""
		}
		if otherLease {
			e.WriterLease = ""
		}
	}
	if c.maySee(key) {
		return
	}
	// The caller may not see the key. Hide its owner too, unless the caller may see that lease.
	if !c.maySee(e.Lease) {
		e.Lease = ""
	}
	if !c.allowed(access.Write, key) {
		e.Key, e.Watermark = "", 0
	}
}
