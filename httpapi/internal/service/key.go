package service

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file handles idempotency keys and request digests. Together they let the state machine recognize a retry.
//
// If a request has no idempotency key, the node that receives it makes one. A 504 answer includes that idempotency
// key, so that the client can retry safely. It is an expiring idempotency key: its text ends with a deadline in
// milliseconds of the cluster clock, as in "1scoK4FQ….fencepost-until-83400". The cluster remembers the request until
// that deadline, and refuses the idempotency key afterwards. So a retry is never applied a second time (P11).

const (
	// KeyUsable is the least time that a client has for its retries, after it has received an idempotency key that a
	// node made.
	KeyUsable = 30 * time.Second
	// answerTimeout is the time allowed for the answer to reach the client, beyond the wait that the request asks for.
	answerTimeout = 30 * time.Second
)

// NoWait is the maxWait of KeyAtLeader for a request that does not wait at the leader.
const NoWait time.Duration = 0

// An IdempotencyKey is the value of an Idempotency-Key header. The zero value means that the request has none, so the
// node makes one.
type IdempotencyKey struct {
	text         string
	untilMS      uint64 // the cluster time at which it expires; 0 for a client-chosen one, which has no deadline
	generated    bool   // by this node, for the current attempt
	unremembered bool   // if true, the request has no idempotency key, and the node must not make one
}

// Unremembered returns the IdempotencyKey for a request that the cluster must not remember. If such a request is sent
// again, it counts as a new request.
func Unremembered() IdempotencyKey { return IdempotencyKey{unremembered: true} }

// ParseIdempotencyKey validates and parses an idempotency key that a client has sent.
func ParseIdempotencyKey(text string) (IdempotencyKey, error) {
	if err := CheckLength(wire.HeaderIdempotencyKey, text, wire.MaxIdempotencyKey); err != nil {
		return IdempotencyKey{}, err
	}
	if text == "" {
		return IdempotencyKey{}, problem.Invalid(wire.HeaderIdempotencyKey, "must have 1 to 128 characters")
	}
	if strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return IdempotencyKey{}, problem.Invalid(wire.HeaderIdempotencyKey, "must have visible ASCII characters only")
	}
	// In an expiring idempotency key, the deadline follows the mark.
	_, until, _ := strings.Cut(text, fsm.ServerKeyMark)
	untilMS, _ := document.WholeNumber(until) // 0 if the text has no deadline
	return IdempotencyKey{text: text, untilMS: untilMS}, nil
}

func (k IdempotencyKey) String() string { return k.text }

// KeyAtLeader returns the idempotency key with which the leader proposes a request. If the request has none,
// KeyAtLeader makes an expiring one. It is made now, and not when the request arrives, because a slow body would use up
// its lifetime. maxWait is how long the request may wait at the leader, such as for a lease.
//
// On a follower, it returns a *NotLeaderError. Its KeyLifetime, if not 0, tells the forwarding node to make an
// idempotency key with that lifetime.
func (s *Service) KeyAtLeader(a Attempt, maxWait time.Duration) (IdempotencyKey, error) {
	var lifetime time.Duration // how long a new idempotency key must last; 0 if the request has one
	if a.Key == (IdempotencyKey{}) {
		lifetime = maxWait + answerTimeout + KeyUsable
	}
	switch {
	case !a.AtLeader:
		return IdempotencyKey{}, &NotLeaderError{MaxWait: maxWait, KeyLifetime: lifetime}
	case lifetime == 0:
		return a.Key, nil
	}
	untilMS := s.node.Status().ClockMS + document.Milliseconds(lifetime)
	return IdempotencyKey{text: wire.NewExpiringKey(untilMS), untilMS: untilMS, generated: true}, nil
}

// A Digest collects the parts of a mutation that a retry must repeat exactly. The state machine compares their hash,
// the request digest, to tell a retry from another request with the same idempotency key (P11).
//
// The hash is replicated, so the same request must produce the same bytes in every release. Each string is preceded by
// its length, so that different lists of parts never produce the same bytes.
type Digest struct {
	scope       string // the request's method and decoded path
	parts, body []byte // parts has all numbers and strings so far; body is the last part, kept apart to avoid a copy
}

// NewDigest begins a Digest. scope is the request's method and decoded path, such as "POST /v1/txn".
func NewDigest(scope string) Digest {
	return Digest{scope: scope, parts: make([]byte, 0, 256)}.Text(scope)
}

// Number returns the Digest with a number appended.
func (d Digest) Number(n uint64) Digest {
	d.parts = binary.BigEndian.AppendUint64(d.parts, n)
	return d
}

// Text returns the Digest with a string appended.
func (d Digest) Text(s string) Digest {
	d = d.Number(uint64(len(s)))
	d.parts = append(d.parts, s...)
	return d
}

// Body returns the Digest with b appended, without copying b. It must be the last part.
func (d Digest) Body(b []byte) Digest {
	d.body = b
	return d.Number(uint64(len(b)))
}

// Request returns the identity under which the state machine remembers the request: its idempotency key, scope and
// hash. It returns nil if k is Unremembered.
func (d Digest) Request(k IdempotencyKey) *fsmpb.Request {
	if k.unremembered {
		return nil
	}
	sum := sha256.New()
	_, _ = sum.Write(d.parts) // writing to a hash never fails
	_, _ = sum.Write(d.body)
	// The request digest is the first 16 bytes of the hash.
	return &fsmpb.Request{Key: k.text, Path: d.scope, Digest: sum.Sum(nil)[:16], UntilMs: k.untilMS}
}
