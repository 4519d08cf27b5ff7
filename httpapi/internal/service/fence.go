package service

import (
	"slices"
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// FenceHeaders are the conditions of a guarded write as they came. That is how the digest has them.
type FenceHeaders struct{ Token, Guard, Lease, Open, IfMatch, IfNoneMatch []string }

func (h *FenceHeaders) addTo(d Digest) Digest {
	for _, values := range [...][]string{h.Token, h.Guard, h.Lease, h.Open, h.IfMatch, h.IfNoneMatch} {
		d = d.Number(uint64(len(values)))
		for _, v := range values {
			d = d.Text(v)
		}
	}
	return d
}

// A Fence is what valid FenceHeaders say.
type Fence struct {
	headers   FenceHeaders
	token     uint64
	guard     fsmpb.Guard
	lease     string
	open      bool
	ifVersion *uint64
	ifExists  bool // If-Match: *
}

// ParseFence checks the conditions of a write of one key.
func (l *Limits) ParseFence(h FenceHeaders) (f Fence, err error) {
	if len(h.Token) == 0 {
		return f, problem.New(wire.CodeTokenRequired, "every write names the token of its lease in "+wire.HeaderFencingToken)
	}
	var ok bool
	if f.token, ok = document.WholeNumber(h.Token[0]); !ok || len(h.Token) > 1 || f.token == 0 {
		return f, problem.Invalid(wire.HeaderFencingToken, "must be one whole number from 1 to 2^53-1")
	}
	if len(h.Guard) > 0 {
		if f.guard, ok = guardOf(h.Guard[0]); !ok || len(h.Guard) > 1 {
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
		if f.open = h.Open[0] == "true"; len(h.Open) > 1 || !f.open && h.Open[0] != "false" {
			return f, problem.Invalid(wire.HeaderFencingOpen, `must be "true" or "false"`)
		}
	}
	f.headers, f.ifExists = h, len(h.IfMatch) == 1 && h.IfMatch[0] == "*"
	f.ifVersion, err = parseCondition(h.IfMatch, h.IfNoneMatch, f.ifExists)
	return f, err
}

func guardOf(s string) (fsmpb.Guard, bool) {
	switch s {
	case wire.GuardLatest:
		return fsmpb.Guard_GUARD_LATEST, true
	case wire.GuardHeld:
		return fsmpb.Guard_GUARD_HELD, true
	}
	return 0, false
}

// parseCondition takes If-Match or If-None-Match; nil: neither.
func parseCondition(match, none []string, ifExists bool) (version *uint64, err error) {
	switch {
	case len(match) > 0 && len(none) > 0:
		return nil, problem.Invalid("If-Match", "and If-None-Match exclude each other")
	case len(none) > 1 || len(none) == 1 && none[0] != "*":
		return nil, problem.Invalid("If-None-Match", "must be *")
	case len(none) == 1:
		return new(uint64), nil
	case len(match) == 0 || ifExists:
		return nil, nil
	}
	tag := strings.TrimPrefix(match[0], "W/") // a proxy that compresses a read weakens its tag, which is still the version
	if len(match) == 1 && len(tag) > 2 && tag[0] == '"' && tag[len(tag)-1] == '"' {
		if v, ok := document.WholeNumber(tag[1 : len(tag)-1]); ok {
			return &v, nil
		}
	}
	return nil, problem.Invalid("If-Match", "must be * or one version in double quotes")
}

// noIgnoredChecks refuses a transaction whose headers ask for a check that its body does not make.
func (h *FenceHeaders) noIgnoredChecks(c *fsmpb.Write) error {
	const useIfVersion = "does not apply to a transaction: set if_version in its operations"
	switch {
	case len(h.IfMatch) > 0:
		return problem.Invalid("If-Match", useIfVersion)
	case len(h.IfNoneMatch) > 0:
		return problem.Invalid("If-None-Match", useIfVersion)
	}
	for _, guard := range h.Guard {
		if guard != wire.GuardLatest && c.Guard != fsmpb.Guard_GUARD_HELD {
			return problem.Invalid(wire.HeaderFencingGuard, "does not apply to a transaction: set guard in its body")
		}
	}
	for _, lease := range h.Lease {
		if !slices.ContainsFunc(c.Tokens, func(t *fsmpb.LeaseToken) bool { return t.Lease == lease }) {
			return problem.Invalid(wire.HeaderFencingLease, "does not apply to a transaction: set lease in its body")
		}
	}
	return nil
}
