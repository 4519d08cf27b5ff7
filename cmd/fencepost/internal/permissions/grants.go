// Package permissions does the work of the 'fencepost auth' subcommands. It grants and revokes permissions, rotates
// auth tokens and the node secret, formats principals, and waits until all nodes use a permissions file. Package
// access defines, reads and saves that file.
//
// In this package, "token" always means an auth token. The node secret is the secret in the file by which nodes
// recognize each other. An access.Policy is the content of the file, and an access.Principal is one principal in it.
// The file has only the hash of a principal's token, in TokenHash. While a token is being replaced (a rotation), the
// principal also has an "old token", in OldTokenHash. A zero expiry means that a token never expires.
package permissions

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fencepost/httpapi/access"
)

// A permission allows one action on all names that begin with prefix. The actions admin and backup have no prefix.
type permission struct {
	action access.Action
	prefix string
}

// String returns the flag that grants the permission, such as --read "jobs/".
func (p permission) String() string {
	if p.action == access.Admin || p.action == access.Backup {
		return "--" + string(p.action)
	}
	return fmt.Sprintf("--%s %q", p.action, p.prefix)
}

// covers reports whether p allows everything that other allows. That is so if both have the same action, and other's
// prefix begins with p's: "jobs/" covers "jobs/mail/". It is also so if p is admin and other is backup.
func (p permission) covers(other permission) bool {
	return p.action == other.action && strings.HasPrefix(other.prefix, p.prefix) || p.action == access.Admin && other.action == access.Backup
}

// prefixLists returns pointers to p's fields for the actions that have prefixes.
func prefixLists(p *access.Principal) map[access.Action]*[]string {
	return map[access.Action]*[]string{access.Read: &p.Read, access.Acquire: &p.Acquire, access.Write: &p.Write, access.Watch: &p.Watch}
}

// boolFields returns pointers to p's fields for the actions that have no prefix.
func boolFields(p *access.Principal) map[access.Action]*bool {
	return map[access.Action]*bool{access.Admin: &p.Admin, access.Backup: &p.Backup}
}

// permissionsOf returns p's permissions, without duplicates.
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

// Any reports whether a principal has any permission.
func Any(p *access.Principal) bool { return len(permissionsOf(p)) > 0 }

func (p permission) addTo(principal *access.Principal) {
	if list := prefixLists(principal)[p.action]; list != nil {
		*list = append(*list, p.prefix)
	} else {
		*boolFields(principal)[p.action] = true
	}
}

func (p permission) removeFrom(principal *access.Principal) {
	if list := prefixLists(principal)[p.action]; list != nil {
		*list = slices.DeleteFunc(*list, func(prefix string) bool { return prefix == p.prefix })
	} else {
		*boolFields(principal)[p.action] = false
	}
}

// flagsOf returns those of p's permissions for which match is true, written as flags and separated by spaces.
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
			p.addTo(principal)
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
		p.removeFrom(principal)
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

// AsFlags returns all of p's permissions, written as the flags that would grant them.
func AsFlags(p *access.Principal) string {
	if !Any(p) {
		return "no permissions"
	}
	return flagsOf(p, func(permission) bool { return true })
}
