package httpapi

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

func entityTag(version uint64) string { return `"` + strconv.FormatUint(version, 10) + `"` }

// readPreconditionsHold evaluates If-Match and then If-None-Match for a read of a key that has a
// value (RFC 9110, 13.2.2). It answers 412 or 304 if one is false.
func (x *exchange) readPreconditionsHold(version uint64) bool {
	if match := x.r.Header["If-Match"]; len(match) > 0 && !listsTag(match, entityTag(version), false) {
		x.problem(&wire.Problem{
			Code: wire.CodeVersionMismatch, Version: &version,
			Detail: "the key has version " + strconv.FormatUint(version, 10) + ": If-Match must list " + entityTag(version) + ", with the quotes and without W/",
		})
		return false
	}
	if none := x.r.Header["If-None-Match"]; len(none) > 0 && listsTag(none, entityTag(version), true) {
		x.w.WriteHeader(http.StatusNotModified)
		return false
	}
	return true
}

// listsTag says whether the lines of a header are *, or a list of entity tags that has this one.
// With weak, W/ before a tag is ignored. A line is read up to its first syntax error.
func listsTag(lines []string, tag string, weak bool) bool {
	for _, line := range lines {
		if line == "*" {
			return true
		}
		for {
			rest, isWeak := strings.CutPrefix(strings.TrimLeft(line, " \t,"), "W/")
			rest, opened := strings.CutPrefix(rest, `"`)
			opaque, rest, closed := strings.Cut(rest, `"`) // a tag may contain commas
			if !opened || !closed {
				break
			}
			if `"`+opaque+`"` == tag && (weak || !isWeak) {
				return true
			}
			line = rest
		}
	}
	return false
}

// noIgnoredChecks refuses a transaction whose headers ask for a check that its body does not make.
func (x *exchange) noIgnoredChecks(c *fsmpb.Write) bool {
	for _, name := range [...]string{"If-Match", "If-None-Match"} {
		if len(x.r.Header[name]) > 0 {
			return x.invalid(name, "does not apply to a transaction: set if_version in its operations")
		}
	}
	for _, guard := range x.r.Header[wire.HeaderFencingGuard] {
		if guard != wire.GuardLatest && c.Guard != fsmpb.Guard_GUARD_HELD {
			return x.invalid(wire.HeaderFencingGuard, "does not apply to a transaction: set guard in its body")
		}
	}
	for _, lease := range x.r.Header[wire.HeaderFencingLease] {
		if !slices.ContainsFunc(c.Tokens, func(t *fsmpb.LeaseToken) bool { return t.Lease == lease }) {
			return x.invalid(wire.HeaderFencingLease, "does not apply to a transaction: set lease in its body")
		}
	}
	return true
}
