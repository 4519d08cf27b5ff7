package fsm

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"fencepost/fsm/fsmpb"
)

// Ceilings that hold whatever a node's flags allow: the core is safe by itself
// (P15). The edge has lower limits and kinder words.
const (
	MaxNameBytes = 1 << 16 // no name in a State is longer
	maxTTLMS     = 1 << 40
	maxGraceMS   = KeepEndedMS // no longer than the record of the name that has it
	maxOps       = 1 << 16
	// MaxSlots bounds what a change of one holder costs, which grows with the
	// number of those beside it.
	MaxSlots = 1000
	// maxClockMS keeps deadlines far from the end of their range; no cluster
	// reaches it, and a reading above it is ignored.
	maxClockMS = 1 << 53
	// MaxToken is the greatest index and token: every JSON reader has it exactly.
	MaxToken = 1<<53 - 1
)

// CheckName says what is wrong with the name of a lease or key, if anything: it
// must be 1 to limit bytes of UTF-8 without control characters, it must not begin or
// end with a space, which an HTTP header would lose, and none of its "/"-separated
// segments may be empty, "." or "..".
func CheckName(name string, limit int) error {
	if name == "" {
		return errors.New("must not be empty")
	}
	if len(name) > limit {
		return fmt.Errorf("has %d bytes, and the limit is %d", len(name), limit)
	}
	if !utf8.ValidString(name) {
		return errors.New("must be UTF-8")
	}
	if name[0] == ' ' || name[len(name)-1] == ' ' {
		return errors.New("must not begin or end with a space")
	}
	if HasControl(name) {
		return errors.New("must not contain control characters")
	}
	for segment := range strings.SplitSeq(name, "/") {
		if segment == "" || segment == "." || segment == ".." {
			return errors.New(`must not have an empty, "." or ".." segment`)
		}
	}
	return nil
}

// HasControl says whether a text that people are shown has control characters, which
// could move the cursor of their terminal.
func HasControl(s string) bool {
	for _, r := range s { // strings.ContainsFunc would call a function for each
		if r < 0x20 || r >= 0x7f && r <= 0x9f {
			return true
		}
	}
	return false
}

func nameOK(name string) bool { return CheckName(name, MaxNameBytes) == nil }

// badAcquire names the field that is wrong; "" if none is.
func badAcquire(c *fsmpb.Acquire) string {
	switch {
	case !nameOK(c.Name):
		return "name"
	case c.Holder == "" || len(c.Holder) > MaxNameBytes || !utf8.ValidString(c.Holder) || HasControl(c.Holder):
		return "holder"
	case c.TtlMs == 0 || c.TtlMs > maxTTLMS:
		return "ttl_ms"
	case c.WaitMs > maxTTLMS:
		return "wait_ms"
	case c.GraceMs > maxGraceMS:
		return "grace_ms"
	case c.Slots > MaxSlots:
		return "slots"
	case takeOf(c) > slotsOf(c):
		return "take"
	case c.WaitMs > 0 && !hasIdempotencyKey(c.Request):
		return "request" // its place is found by it
	}
	for i, p := range c.Metadata {
		if i > 0 && c.Metadata[i-1].GetKey() >= p.GetKey() {
			return "metadata"
		}
	}
	return ""
}

func badWrite(c *fsmpb.Write) string {
	switch {
	case len(c.Tokens) == 0 || len(c.Tokens) > maxOps:
		return "tokens"
	case c.Guard != fsmpb.Guard_GUARD_LATEST && c.Guard != fsmpb.Guard_GUARD_HELD:
		return "guard"
	case len(c.Ops) == 0 || len(c.Ops) > maxOps:
		return "ops"
	}
	for _, t := range c.Tokens {
		switch {
		case t.GetToken() == 0:
			return "token"
		case t.Lease != "" && !nameOK(t.Lease):
			return "lease"
		}
	}
	seen := make(map[string]bool, len(c.Ops)) // only looked up, never walked
	for _, op := range c.Ops {
		if !nameOK(op.GetKey()) || seen[op.GetKey()] {
			return "key"
		}
		if len(c.Ops) > 1 {
			seen[op.GetKey()] = true
		}
		if field := badOp(op, uint32(len(c.Tokens))); field != "" {
			return field
		}
	}
	return ""
}

// badOp validates one operation of a write that has tokenCount tokens.
//
// An operation refers to the write's tokens by their position. By is the token that acts on the key. A move either
// gives the key to the lease of the token To, or sets Open, which leaves the key without an owner. A put may set Open
// too, to create a key without an owner. Force lets a move act on a key that another lease than By's owns.
func badOp(op *fsmpb.WriteOp, tokenCount uint32) string {
	move := op.Kind == fsmpb.WriteOp_KIND_MOVE
	switch {
	case op.Kind < fsmpb.WriteOp_KIND_PUT || op.Kind > fsmpb.WriteOp_KIND_MOVE:
		return "op"
	case op.Kind == fsmpb.WriteOp_KIND_CHECK && op.IfVersion == nil:
		return "if_version"
	case op.By >= tokenCount:
		return "by"
	// To is invalid if it is set on anything but a move, or is not the position of a token. It is also invalid if a
	// move has both To and Open, or neither.
	case op.To != nil && (!move || *op.To >= tokenCount), move && op.Open == (op.To != nil):
		return "to"
	case op.Open && !move && op.Kind != fsmpb.WriteOp_KIND_PUT:
		return "open"
	case op.Force && !move:
		return "force"
	}
	return ""
}

func invalid(field string) *fsmpb.Outcome {
	return &fsmpb.Outcome{Code: fsmpb.Code_CODE_INVALID_REQUEST, Field: field}
}
