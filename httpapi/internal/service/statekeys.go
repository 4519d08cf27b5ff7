package service

import (
	"strconv"
	"strings"

	"fencepost/fsm"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// This file applies the permissions of a Terraform state to the keys in which it is stored.
//
// Package terraform stores the Terraform state tf/network in keys such as tf/network/0. A permission for the prefix
// tf/network/ matches those keys, but not the name tf/network, and must not give access to that Terraform state. So
// the permissions for such a key are those for the name of its Terraform state.
//
// Only the key's name decides this, not its owner. Otherwise a principal that may not save a Terraform state could
// create its keys first, and so keep everybody else from saving it.

const (
	statePrefix        = "tf/"   // the name of every Terraform state begins with it
	lastSlot, lastPart = 10, 999 // the greatest numbers in the last segment of a state's key: see isStatePart
)

// StateNameBytes is the limit of a Terraform state's name, including its "tf/". It leaves room for a suffix such as
// "/10.8", but not for the longest ones. It can't be lowered, because states with such names may be stored.
func (l *Limits) StateNameBytes() int { return l.NameBytes - len("/10.8") }

// StoredKeyBytes is the length of the longest key that can exist, which is a key of a Terraform state. It is more than
// NameBytes, and is the limit of the key after which a list or a deletion by prefix continues.
func (l *Limits) StoredKeyBytes() int { return l.StateNameBytes() + len("/10.999") }

// PermissionName returns the name whose permissions apply to a key: the name of the Terraform state
// that is stored in the key, or else the key itself.
func PermissionName(key string) string {
	if !strings.HasPrefix(key, statePrefix) {
		return key
	}
	slash := strings.LastIndexByte(key, '/')
	// A state's key has a second slash, after the state's name. A key such as tf/0 has none.
	if slash < len(statePrefix) || !isStatePart(key[slash+1:]) {
		return key
	}
	return key[:slash]
}

// isStatePart reports whether the last segment of a key is one that package terraform uses. That package keeps several
// versions of a state, each in a numbered storage slot, and splits each version into numbered parts. So the segment is
// a slot ("3"), a slot and a part ("3.12"), or one of its two markers, ".last" and ".next".
func isStatePart(segment string) bool {
	if segment == ".last" || segment == ".next" {
		return true
	}
	slot, part, hasPart := strings.Cut(segment, ".")
	return isNumberIn(slot, 0, lastSlot) && (!hasPart || isNumberIn(part, 1, lastPart))
}

// isNumberIn reports whether text is a number from least to most, without a sign or leading zeros.
func isNumberIn(text string, least, most int) bool {
	n, err := strconv.Atoi(text)
	return err == nil && n >= least && n <= most && strconv.Itoa(n) == text
}

// KeyHidden reports whether a key must be left out of a list or a watch, although the caller may use the prefix. That
// is so if the key stores a Terraform state on which the caller may not perform action a.
func (c *Caller) KeyHidden(a access.Action, key string) bool {
	permissionName := PermissionName(key)
	// The two names differ only for the keys of a Terraform state. An unrestricted caller needs no permissions.
	return permissionName != key && !c.unrestricted() && !c.allowed(a, permissionName)
}

// HiddenState returns the name of the Terraform state whose keys must be left out of a mirror of the prefix, or "". Only
// one state can be hidden: the one whose name ends at the last slash of the prefix.
func (c *Caller) HiddenState(prefix string) string {
	key := prefix[:strings.LastIndexByte(prefix, '/')+1] + "0" // any key of that state will do
	if c.KeyHidden(access.Read, key) || c.KeyHidden(access.Watch, key) {
		return PermissionName(key)
	}
	return ""
}

// RefusalHidden is like KeyHidden, for the event of a refused write. The event is hidden if its key stores a Terraform
// state, and the caller may neither read nor watch any of these: that state, the lease that owns the key (e.Lease), and
// the lease of the refused token (e.WriterLease). An event that is not hidden must still pass through Redact.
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
