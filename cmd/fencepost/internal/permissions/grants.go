// Package permissions has the work of the auth commands: edits of a permissions file, and how it is shown.
package permissions

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fencepost/httpapi/access"
)

// A permission is an action, and for most actions a prefix of names.
type permission struct {
	action access.Action
	prefix string
}

// String is the flag that gives the permission.
func (p permission) String() string {
	if p.action == access.Admin || p.action == access.Backup {
		return "--" + string(p.action)
	}
	return fmt.Sprintf("--%s %q", p.action, p.prefix)
}

// covers says whether p allows all that other does.
func (p permission) covers(other permission) bool {
	return p.action == other.action && strings.HasPrefix(other.prefix, p.prefix) || p.action == access.Admin && other.action == access.Backup
}

func prefixLists(p *access.Principal) map[access.Action]*[]string {
	return map[access.Action]*[]string{access.Read: &p.Read, access.Acquire: &p.Acquire, access.Write: &p.Write, access.Watch: &p.Watch}
}

// boolFields returns pointers to p's fields for the actions that have no prefix.
func boolFields(p *access.Principal) map[access.Action]*bool {
	return map[access.Action]*bool{access.Admin: &p.Admin, access.Backup: &p.Backup}
}

// permissionsOf lists each permission once.
func permissionsOf(p *access.Principal) (all []permission) {
	for _, a := range access.Actions() {
		// An action is either a switch (admin, backup), or has a list of prefixes.
		if on := boolFields(p)[a]; on != nil {
			if *on {
				all = append(all, permission{action: a})
			}
			continue
		}
		for _, prefix := range *prefixLists(p)[a] {
			if !slices.Contains(all, permission{a, prefix}) {
				all = append(all, permission{a, prefix})
			}
		}
	}
	return all
}

// Any says whether a principal has any permission.
func Any(p *access.Principal) bool { return len(permissionsOf(p)) > 0 }

// set adds p to principal if granted is true, and else removes p from it.
func (p permission) set(principal *access.Principal, granted bool) {
	switch list := prefixLists(principal)[p.action]; {
	case list == nil:
		*boolFields(principal)[p.action] = granted
	case granted:
		*list = append(*list, p.prefix)
	default:
		*list = slices.DeleteFunc(*list, func(prefix string) bool { return prefix == p.prefix })
	}
}

// flagsOf joins the permissions of a principal that match.
func flagsOf(p *access.Principal, match func(permission) bool) string {
	var flags []string
	for _, perm := range permissionsOf(p) {
		if match(perm) {
			flags = append(flags, perm.String())
		}
	}
	return strings.Join(flags, " ")
}

// Grant adds the permissions in added to principal, and returns a warning for each that it already had. name is the
// principal's name, for the warnings.
func Grant(name string, principal, added *access.Principal) (warnings []string) {
	for _, p := range permissionsOf(added) {
		if slices.Contains(permissionsOf(principal), p) {
			warnings = append(warnings, fmt.Sprintf("%s has %s already", name, p))
		} else {
			p.set(principal, true)
		}
	}
	return warnings
}

// Revoke removes the permissions in revoked from principal. Each must match a granted permission exactly: Revoke does
// not narrow a wider prefix. The warnings say what the remaining permissions still allow under the revoked prefixes.
// After an error, the caller must not save the principal.
func Revoke(name string, principal, revoked *access.Principal) (warnings []string, err error) {
	var errs []error
	// First check that each permission was granted exactly so. If not, the error names what the principal has
	// instead: a wider permission, or else others for the same action.
	for _, p := range permissionsOf(revoked) {
		if slices.Contains(permissionsOf(principal), p) {
			continue
		}
		if wider := flagsOf(principal, func(granted permission) bool { return granted.covers(p) }); wider != "" {
			errs = append(errs, fmt.Errorf("%s has %s only as a part of %s: grant what it still needs, and revoke that", name, p, wider))
		} else if others := flagsOf(principal, func(granted permission) bool { return granted.action == p.action }); others != "" {
			errs = append(errs, fmt.Errorf("%s was not granted %s, but %s", name, p, others))
		} else {
			errs = append(errs, fmt.Errorf("%s was not granted %s", name, p))
		}
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("nothing was changed: %w", errors.Join(errs...))
	}
	for _, p := range permissionsOf(revoked) {
		p.set(principal, false)
	}
	// Warn about what remains: a wider permission that still covers p, or else narrower ones within p.
	for _, p := range permissionsOf(revoked) {
		if wider := flagsOf(principal, func(granted permission) bool { return granted.covers(p) }); wider != "" {
			warnings = append(warnings, fmt.Sprintf("%s is still allowed, because %s has %s", p, name, wider))
		} else if narrower := flagsOf(principal, p.covers); narrower != "" {
			warnings = append(warnings, fmt.Sprintf("%s keeps %s", name, narrower))
		}
	}
	return warnings, nil
}

// Flags are all permissions of a principal, as one would give them.
func Flags(p *access.Principal) string {
	if !Any(p) {
		return "no permissions"
	}
	return flagsOf(p, func(permission) bool { return true })
}
