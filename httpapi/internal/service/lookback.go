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

// sees says whether the caller may read or watch a name.
func (c *Caller) sees(name string) bool {
	return c.unrestricted() || c.allowed(access.Read, name) || c.allowed(access.Watch, name)
}

// Redact takes from a refusal what the caller may not see. It is found under a key and under leases, and a
// permission for one of those names is none for the others.
func (c *Caller) Redact(e *wire.Event) {
	key := PermissionName(e.Key)
	if e.WriterLease == "" && !c.sees(e.Lease) || e.WriterLease != "" && !c.sees(e.WriterLease) {
		e.CurrentHolder, e.CurrentToken = "", 0
	}
	if !c.sees(e.WriterLease) {
		// A watcher of the key is told who writes to it. But anybody can write with another lease's dead token, and must not learn by that whose it was.
		foreign, dead := e.WriterLease != e.Lease, e.Reason == wire.ReasonNotOnRecord || e.Reason == wire.ReasonNewerIssued
		if foreign && dead || !c.allowed(access.Watch, key) {
			e.Holder = ""
		}
		if foreign {
			e.WriterLease = ""
		}
	}
	if c.sees(key) {
		return
	}
	if !c.sees(e.Lease) {
		e.Lease = ""
	}
	if !c.allowed(access.Write, key) {
		e.Key, e.Watermark = "", 0
	}
}
