package fsm

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"fencepost/fsm/fsmpb"
)

// This file validates names and commands. The functions named invalid...Field return the name of the first invalid
// field, or "" if all are valid.

// These limits hold whatever a node's flags allow, so that the state machine is safe on its own (P15). httpapi enforces
// lower limits, with more helpful errors.
const (
	MaxNameBytes = 1 << 16     // no name in a State is longer
	maxTTLMS     = 1 << 40     // about 35 years; it also limits the time that an acquire may wait
	maxGraceMS   = KeepEndedMS // how long an ended lease's record is kept; a grace is stored in that record
	maxOps       = 1 << 16     // the most operations, and the most tokens, in one write
	// MaxSlots limits the cost of changing one holder, which grows with the number of holders of the lease.
	MaxSlots = 1000
	// maxClockMS keeps deadlines from overflowing. No cluster reaches it, and Apply ignores a clock reading above it.
	maxClockMS = 1 << 53
	// MaxToken is the greatest index and token. Every JSON parser can represent integers up to it exactly.
	MaxToken = 1<<53 - 1
)

// CheckName returns an error if name is not a valid name for a lease or key. A valid name is 1 to limit bytes of UTF-8
// without control characters. It does not begin or end with a space, which an HTTP header would lose. None of its
// "/"-separated segments is empty, "." or "..".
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

// HasControl reports whether s has control characters. In a string that is shown to people, those could move the cursor
// of a terminal.
func HasControl(s string) bool {
	for _, r := range s { // strings.ContainsFunc would cost a function call for each rune
		const del, lastC1Control = 0x7f, 0x9f
		if r < ' ' || del <= r && r <= lastC1Control {
			return true
		}
	}
	return false
}

func nameOK(name string) bool { return CheckName(name, MaxNameBytes) == nil }

func invalidAcquireField(c *fsmpb.Acquire) string {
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
	case takeOf(c) > slotsOf(c): // the holder would take more slots than the lease has; both default to 1
		return "take"
	case c.WaitMs > 0 && !hasIdempotencyKey(c.Request):
		return "request" // a waiter needs an idempotency key, by which its place in the queue is found
	}
	// The metadata must be sorted by key, without duplicates.
	for i, p := range c.Metadata {
		if i > 0 && c.Metadata[i-1].GetKey() >= p.GetKey() {
			return "metadata"
		}
	}
	return ""
}

func invalidWriteField(c *fsmpb.Write) string {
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
		case t.Lease != "" && !nameOK(t.Lease): // a token may state which lease it must belong to
			return "lease"
		}
	}
	// No two operations may have the same key. The map is never iterated, so its order can't affect the result.
	seen := make(map[string]bool, len(c.Ops))
	for _, op := range c.Ops {
		if !nameOK(op.GetKey()) || seen[op.GetKey()] {
			return "key"
		}
		if len(c.Ops) > 1 { // a single operation can't have a duplicate
			seen[op.GetKey()] = true
		}
		if field := invalidOpField(op, uint32(len(c.Tokens))); field != "" {
			return field
		}
	}
	return ""
}

// invalidOpField validates one operation of a write that has tokenCount tokens.
//
// An operation refers to the write's tokens by their position. By is the token that acts on the key. A move either
// gives the key to the lease of the token To, or sets Open, which leaves the key without an owner. A put may set Open
// too, to create a key without an owner. Force lets a move act on a key that another lease than By's owns.
func invalidOpField(op *fsmpb.WriteOp, tokenCount uint32) string {
	move := op.Kind == fsmpb.WriteOp_KIND_MOVE
	knownKind := fsmpb.WriteOp_KIND_PUT <= op.Kind && op.Kind <= fsmpb.WriteOp_KIND_MOVE
	hasTo := op.To != nil
	switch {
	case !knownKind:
		return "op"
	case op.Kind == fsmpb.WriteOp_KIND_CHECK && op.IfVersion == nil: // a check only compares the key's version
		return "if_version"
	case op.By >= tokenCount:
		return "by"
	case hasTo && !move:
		return "to"
	case hasTo && *op.To >= tokenCount:
		return "to"
	case move && op.Open == hasTo: // a move needs exactly one of the two
		return "to"
	case op.Open && !move && op.Kind != fsmpb.WriteOp_KIND_PUT:
		return "open"
	case op.Force && !move:
		return "force"
	}
	return ""
}

// invalid returns the refusal for a command with an invalid field.
func invalid(field string) *fsmpb.Outcome {
	return &fsmpb.Outcome{Code: fsmpb.Code_CODE_INVALID_REQUEST, Field: field}
}
