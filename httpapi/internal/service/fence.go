package service

import (
	"slices"
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file parses the HTTP headers that carry the conditions of a guarded write. A key's version serves as its ETag.

// FenceHeaders holds the unparsed values of the headers Fencing-Token, Fencing-Guard, Fencing-Lease, Fencing-Open,
// If-Match and If-None-Match. A header may occur several times, so each is a list.
type FenceHeaders struct{ Token, Guard, Lease, Open, IfMatch, IfNoneMatch []string }

// addTo adds the headers to a request digest, exactly as the client sent them.
func (h *FenceHeaders) addTo(d Digest) Digest {
	for _, values := range [...][]string{h.Token, h.Guard, h.Lease, h.Open, h.IfMatch, h.IfNoneMatch} {
		d = d.Number(uint64(len(values)))
		for _, v := range values {
			d = d.Text(v)
		}
	}
	return d
}

// A Fence holds the parsed conditions of a guarded write of one key.
type Fence struct {
	headers   FenceHeaders // the unparsed headers, for the request digest
	token     uint64       // the writer's fencing token
	guard     fsmpb.Guard  // the guard mode
	lease     string       // the lease that the token must belong to; "" if the client named none
	open      bool         // whether a key that the write creates has no owner
	ifVersion *uint64      // the version that the key must have, where 0 means no value; nil for no such condition
	ifExists  bool         // If-Match: *, which means that the key must have a value, of any version
}

// ParseFence validates and parses the headers of a write of one key.
func (l *Limits) ParseFence(h FenceHeaders) (f Fence, err error) {
	if len(h.Token) == 0 {
		return f, problem.New(wire.CodeTokenRequired, "every write names the token of its lease in "+wire.HeaderFencingToken)
	}
	var ok bool
	if f.token, ok = document.WholeNumber(h.Token[0]); !ok || len(h.Token) > 1 || f.token == 0 {
		return f, problem.Invalid(wire.HeaderFencingToken, "must be one whole number from 1 to 2^53-1")
	}
	if len(h.Guard) > 0 {
		if f.guard, ok = parseGuard(h.Guard[0]); !ok || len(h.Guard) > 1 {
			return f, problem.Invalid(wire.HeaderFencingGuard, `must be "latest" or "held"`)
		}
	}
	if len(h.Lease) > 1 {
		return f, problem.Invalid(wire.HeaderFencingLease, "must be given once")
	}
	if len(h.Lease) == 1 {
		f.lease = h.Lease[0]
		if err := l.CheckName(wire.HeaderFencingLease, f.lease); err != nil {
			return f, err
		}
	}
	if len(h.Open) > 0 {
		f.open = h.Open[0] == "true"
		isBoolean := f.open || h.Open[0] == "false"
		if len(h.Open) > 1 || !isBoolean {
			return f, problem.Invalid(wire.HeaderFencingOpen, `must be "true" or "false"`)
		}
	}
	f.headers, f.ifExists = h, len(h.IfMatch) == 1 && h.IfMatch[0] == "*"
	f.ifVersion, err = parseIfVersion(h.IfMatch, h.IfNoneMatch, f.ifExists)
	return f, err
}

func parseGuard(s string) (fsmpb.Guard, bool) {
	switch s {
	case wire.GuardLatest:
		return fsmpb.Guard_GUARD_LATEST, true
	case wire.GuardHeld:
		return fsmpb.Guard_GUARD_HELD, true
	}
	return 0, false
}

// parseIfVersion returns the version that If-Match or If-None-Match demands of the key, or nil if they demand no
// particular version. "If-None-Match: *" demands version 0, which means that the key has no value. ifExists is true for
// "If-Match: *", which accepts any version.
func parseIfVersion(ifMatch, ifNoneMatch []string, ifExists bool) (version *uint64, err error) {
	switch {
	case len(ifMatch) > 0 && len(ifNoneMatch) > 0:
		return nil, problem.Invalid("If-Match", "and If-None-Match exclude each other")
	case len(ifNoneMatch) > 1 || len(ifNoneMatch) == 1 && ifNoneMatch[0] != "*":
		return nil, problem.Invalid("If-None-Match", "must be *")
	case len(ifNoneMatch) == 1:
		return new(uint64), nil
	case len(ifMatch) == 0 || ifExists:
		return nil, nil
	}
	// A proxy that compresses the answer to a read marks its ETag as weak (W/). The tag is still the key's version.
	tag := strings.TrimPrefix(ifMatch[0], "W/")
	// Accept exactly one tag, which must be a number in double quotes, such as "7".
	if len(ifMatch) == 1 && len(tag) > 2 && tag[0] == '"' && tag[len(tag)-1] == '"' {
		if v, ok := document.WholeNumber(tag[1 : len(tag)-1]); ok {
			return &v, nil
		}
	}
	return nil, problem.Invalid("If-Match", "must be * or one version in double quotes")
}

// refuseIgnoredChecks refuses a transaction whose headers ask for a check that its body lacks. A transaction takes its
// conditions only from its body, so that check would be silently skipped. command was built from the body.
func (h *FenceHeaders) refuseIgnoredChecks(command *fsmpb.Write) error {
	const useIfVersion = "does not apply to a transaction: set if_version in its operations"
	switch {
	case len(h.IfMatch) > 0:
		return problem.Invalid("If-Match", useIfVersion)
	case len(h.IfNoneMatch) > 0:
		return problem.Invalid("If-None-Match", useIfVersion)
	}
	// A Fencing-Guard header is harmless if it asks for the default, "latest", or if the body has the stricter "held".
	for _, guard := range h.Guard {
		if guard != wire.GuardLatest && command.Guard != fsmpb.Guard_GUARD_HELD {
			return problem.Invalid(wire.HeaderFencingGuard, "does not apply to a transaction: set guard in its body")
		}
	}
	// A Fencing-Lease header is harmless if the body names the same lease for one of its tokens.
	for _, lease := range h.Lease {
		if !slices.ContainsFunc(command.Tokens, func(t *fsmpb.LeaseToken) bool { return t.Lease == lease }) {
			return problem.Invalid(wire.HeaderFencingLease, "does not apply to a transaction: set lease in its body")
		}
	}
	return nil
}
