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
	// answerBound is how long that may take, beyond what the request asks to wait.
	answerBound = 30 * time.Second
)

// A Key is an Idempotency-Key. The zero value says that the request has none, and gets one.
type Key struct {
	text         string
	untilMS      uint64 // cluster clock at which it expires; 0: a client chose it
	made         bool   // for this attempt
	unremembered bool
}

// Unremembered is the Key of a request whose repetition is a new try.
func Unremembered() Key { return Key{unremembered: true} }

// ParseKey checks a key that a client has sent.
func ParseKey(text string) (Key, error) {
	if err := CheckLength(wire.HeaderIdempotencyKey, text, wire.MaxIdempotencyKey); err != nil {
		return Key{}, err
	}
	if text == "" {
		return Key{}, problem.Invalid(wire.HeaderIdempotencyKey, "must have 1 to 128 characters")
	}
	if strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return Key{}, problem.Invalid(wire.HeaderIdempotencyKey, "must have visible ASCII characters only")
	}
	_, until, _ := strings.Cut(text, fsm.ServerKeyMark)
	untilMS, _ := document.WholeNumber(until)
	return Key{text: text, untilMS: untilMS}, nil
}

func (k Key) String() string { return k.text }

// KeyAtLeader is the key of a request that is about to leave for the log. One that is missing is
// only made now: the body may have taken long to arrive.
func (s *Service) KeyAtLeader(a Attempt, patience time.Duration) (Key, error) {
	var life time.Duration
	if a.Key == (Key{}) {
		life = patience + answerBound + KeyUsable
	}
	switch {
	case !a.AtLeader:
		return Key{}, &NotLeaderError{Patience: patience, KeyLife: life}
	case life == 0:
		return a.Key, nil
	}
	untilMS := s.node.Status().ClockMS + document.Milliseconds(life)
	return Key{text: wire.NewExpiringKey(untilMS), untilMS: untilMS, made: true}, nil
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

// Request is the identity of the request under a key; nil if it is not remembered.
func (d Digest) Request(k Key) *fsmpb.Request {
	if k.unremembered {
		return nil
	}
	sum := sha256.New()
	_, _ = sum.Write(d.parts) // a hash takes everything
	_, _ = sum.Write(d.body)
	return &fsmpb.Request{Key: k.text, Path: d.scope, Digest: sum.Sum(nil)[:16], UntilMs: k.untilMS}
}
