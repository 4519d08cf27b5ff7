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

func switches(p *access.Principal) map[access.Action]*bool {
	return map[access.Action]*bool{access.Admin: &p.Admin, access.Backup: &p.Backup}
}

// permissionsOf lists each permission once.
func permissionsOf(p *access.Principal) (all []permission) {
	for _, a := range access.Actions() {
		if on := switches(p)[a]; on != nil {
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

func (p permission) set(of *access.Principal, on bool) {
	switch list := prefixLists(of)[p.action]; {
	case list == nil:
		*switches(of)[p.action] = on
	case on:
		*list = append(*list, p.prefix)
	default:
		*list = slices.DeleteFunc(*list, func(prefix string) bool { return prefix == p.prefix })
	}
}

// flagsOf joins the permissions of a principal that match.
func flagsOf(p *access.Principal, match func(permission) bool) string {
	var flags []string
	for _, one := range permissionsOf(p) {
		if match(one) {
			flags = append(flags, one.String())
		}
	}
	return strings.Join(flags, " ")
}

// Grant adds the permissions of more to a principal.
func Grant(name string, to, more *access.Principal) (warnings []string) {
	for _, p := range permissionsOf(more) {
		if slices.Contains(permissionsOf(to), p) {
			warnings = append(warnings, fmt.Sprintf("%s has %s already", name, p))
		} else {
			p.set(to, true)
		}
	}
	return warnings
}

// Revoke takes exactly the permissions of less from a principal, and warns of what is still allowed. After
// an error, the principal must not be saved.
func Revoke(name string, from, less *access.Principal) (warnings []string, err error) {
	var errs []error
	for _, p := range permissionsOf(less) {
		if slices.Contains(permissionsOf(from), p) {
			continue
		}
		if wider := flagsOf(from, func(has permission) bool { return has.covers(p) }); wider != "" {
			errs = append(errs, fmt.Errorf("%s has %s only as a part of %s: grant what it still needs, and revoke that", name, p, wider))
		} else if others := flagsOf(from, func(has permission) bool { return has.action == p.action }); others != "" {
			errs = append(errs, fmt.Errorf("%s was not granted %s, but %s", name, p, others))
		} else {
			errs = append(errs, fmt.Errorf("%s was not granted %s", name, p))
		}
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("nothing was changed: %w", errors.Join(errs...))
	}
	for _, p := range permissionsOf(less) {
		p.set(from, false)
	}
	for _, p := range permissionsOf(less) {
		if wider := flagsOf(from, func(has permission) bool { return has.covers(p) }); wider != "" {
			warnings = append(warnings, fmt.Sprintf("%s is still allowed, because %s has %s", p, name, wider))
		} else if narrower := flagsOf(from, p.covers); narrower != "" {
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
