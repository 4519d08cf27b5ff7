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

// A request without an Idempotency-Key gets one from the node that takes it, and a 504
// tells it, so that the client can repeat the request. Such a key says until when it can
// be used, in milliseconds of the cluster clock: "1scoK4FQ….fencepost-until-83400". Its record
// is kept for as long, and afterwards the key is refused: a repetition is never applied a second
// time (P11).

const (
	// KeyUsable is how long a key can still be used when the client gets it, at the latest.
	KeyUsable = 30 * time.Second
	// answerTimeout is the time allowed for the answer to reach the client, beyond the wait that the request asks for.
	answerTimeout = 30 * time.Second
)

// An IdempotencyKey is the value of an Idempotency-Key header. The zero value means that the request has none, so the
// node makes one.
type IdempotencyKey struct {
	text         string
	untilMS      uint64 // cluster clock at which it expires; 0: a client chose it
	made         bool   // for this attempt
	unremembered bool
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
	_, until, _ := strings.Cut(text, fsm.ServerKeyMark)
	untilMS, _ := document.WholeNumber(until)
	return IdempotencyKey{text: text, untilMS: untilMS}, nil
}

func (k IdempotencyKey) String() string { return k.text }

// KeyAtLeader returns the idempotency key with which the leader proposes a request. If the request has none,
// KeyAtLeader makes an expiring one. It is made now, and not when the request arrives, because a slow body would use up
// its lifetime. maxWait is how long the request may wait at the leader, such as for a lease.
//
// On a follower, it returns a *NotLeaderError. Its KeyLife, if not 0, tells the forwarding node to make an idempotency
// key with that lifetime.
func (s *Service) KeyAtLeader(a Attempt, maxWait time.Duration) (IdempotencyKey, error) {
	var lifetime time.Duration // how long a new idempotency key must last; 0 if the request has one
	if a.Key == (IdempotencyKey{}) {
		lifetime = maxWait + answerTimeout + KeyUsable
	}
	switch {
	case !a.AtLeader:
		return IdempotencyKey{}, &NotLeaderError{Patience: maxWait, KeyLife: lifetime}
	case lifetime == 0:
		return a.Key, nil
	}
	untilMS := s.node.Status().ClockMS + document.Milliseconds(lifetime)
	return IdempotencyKey{text: wire.NewExpiringKey(untilMS), untilMS: untilMS, made: true}, nil
}

// A Digest identifies a mutation to the state machine (P11). It is replicated, so the same request
// must have the same bytes in every release. Parts are hashed so that no two lists of parts look alike.
type Digest struct {
	scope       string
	parts, body []byte
}

// NewDigest begins with the request's method and decoded path.
func NewDigest(scope string) Digest {
	return Digest{scope: scope, parts: make([]byte, 0, 256)}.Text(scope)
}

// Number adds a part.
func (d Digest) Number(n uint64) Digest {
	d.parts = binary.BigEndian.AppendUint64(d.parts, n)
	return d
}

// Text adds a part.
func (d Digest) Text(s string) Digest {
	d = d.Number(uint64(len(s)))
	d.parts = append(d.parts, s...)
	return d
}

// Body adds the last part, without copying it.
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
	_, _ = sum.Write(d.parts) // a hash takes everything
	_, _ = sum.Write(d.body)
	return &fsmpb.Request{Key: k.text, Path: d.scope, Digest: sum.Sum(nil)[:16], UntilMs: k.untilMS}
}
