package service

import (
	"strconv"
	"strings"

	"fencepost/fsm"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// Package terraform stores the state tf/network in keys such as tf/network/0. The prefix tf/network/
// matches those keys, but not the state. So the permissions for such a key are those for its state.
//
// The key's name alone decides this, and not its owner. Otherwise a principal that may not save a state
// could create the state's keys first, and so keep everybody else from saving it.

// PermissionName returns the name whose permissions apply to a key: the name of the Terraform state
// that is stored in the key, or else the key itself.
func PermissionName(key string) string {
	const statePrefix = "tf/"
	if !strings.HasPrefix(key, statePrefix) {
		return key
	}
	slash := strings.LastIndexByte(key, '/')
	if slash < len(statePrefix) || !isStatePart(key[slash+1:]) {
		return key
	}
	return key[:slash]
}

// isStatePart says whether the last segment of a key is one that package terraform uses: .last, .next,
// the number of a slot, or the numbers of a slot and a part, such as 3.12.
func isStatePart(segment string) bool {
	const lastSlot, lastPart = 10, 999
	if segment == ".last" || segment == ".next" {
		return true
	}
	slot, part, hasPart := strings.Cut(segment, ".")
	return isNumberIn(slot, 0, lastSlot) && (!hasPart || isNumberIn(part, 1, lastPart))
}

// isNumberIn accepts no sign and no leading zeros.
func isNumberIn(text string, least, most int) bool {
	n, err := strconv.Atoi(text)
	return err == nil && n >= least && n <= most && strconv.Itoa(n) == text
}

// KeyHidden says whether a key must be left out of a list or a watch whose prefix the caller may use.
func (c *Caller) KeyHidden(a access.Action, key string) bool {
	permissionName := PermissionName(key)
	// The two names differ only for the keys of a Terraform state. An unrestricted caller needs no permissions.
	return permissionName != key && !c.unrestricted() && !c.allowed(a, permissionName)
}

// RefusalHidden says whether a refused write must be left out, although its key has a prefix that the
// caller may use. A caller that may see one of its leases gets it, after Redact.
func (c *Caller) RefusalHidden(e *wire.Event) bool {
	permissionName := PermissionName(e.Key)
	return permissionName != e.Key && !c.maySee(permissionName) && !c.maySee(e.Lease) && !c.maySee(e.WriterLease)
}

// readableKeys returns a page of keys, without those that KeyHidden hides. The loop is short, because at most one
// Terraform state is hidden: the one whose name ends at the last slash of the list's prefix.
func (c *Caller) readableKeys(s *fsm.State, req List) Page[*fsm.Key] {
	var page Page[*fsm.Key]
	for after := req.After; ; {
		keys, more := s.Keys(req.Prefix, after, req.Limit+1) // one extra key shows whether another page follows
		for _, k := range keys {
			if c.KeyHidden(access.Read, k.Key) {
				continue
			}
			if len(page.Items) == req.Limit {
				page.More = true
				return page
			}
			page.Items = append(page.Items, k)
		}
		if !more {
			return page
		}
		after = keys[len(keys)-1].Key
	}
}
