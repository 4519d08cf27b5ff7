package service

import (
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// This file decides what a caller may see of the history of leases, and of the events that report refused writes.
//
// Such an event has the refused token's holder (Holder), and the lease's holder at the time of the refusal
// (CurrentHolder). In the checks, c.allowed only reports whether the caller has a permission, whereas c.May returns and
// logs a refusal. c.unrestricted is true if the caller needs no permissions at all.

// MayLookBack checks that the caller may see the history of a name or prefix. Permission to read or to watch is
// enough.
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

// Redact clears those fields of a refused write's event that the caller may not see.
//
// The event involves up to three names: the key (e.Key), the lease that owns the key (e.Lease), and the lease of the
// refused token (e.WriterLease, which is "" if unknown). The caller can find the event under any of them, but a
// permission for one name does not extend to the others.
func (c *Caller) Redact(e *wire.Event) {
	// key is the name whose permissions apply: e.Key itself or, if it stores a Terraform state, that state's name.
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
	// A caller that may write the key, even without seeing it, still gets its name and watermark.
	if !c.allowed(access.Write, key) {
		e.Key, e.Watermark = "", 0
	}
}
