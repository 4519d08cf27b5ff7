package fsm

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"fencepost/fsm/fsmpb"
)

// This file lets the writes of one entry share one record among the remembered requests.
//
// Most writes arrive without an idempotency key. Each still gets one, so that it is applied only once, but a record for
// each would fill the table of remembered requests. So when several writes share an entry (fsmpb.Writes), the entry has
// one expiring idempotency key: Writes.Key, which can be used until Writes.UntilMs. Each write without a key of its own
// derives one from the entry's key and its position. All those writes are remembered in one shared record, and a retry
// with a derived key is answered as if the write had a record of its own.
//
// A variable named id is an fsmpb.Request, which identifies a request by its idempotency key, path and request digest.

// KeyInEntry derives the idempotency key of an entry's i-th write from the entry's idempotency key. The result has the
// form <key>-<i>.fencepost-until-<untilMS>, in which ".fencepost-until-" is ServerKeyMark.
func KeyInEntry(key string, i int, untilMS uint64) string {
	return key + "-" + strconv.Itoa(i) + ServerKeyMark + strconv.FormatUint(untilMS, 10)
}

// canShareRecord reports whether the writes without an idempotency key can share a record. The entry must have an
// expiring idempotency key that can be used now. That key must also be unused: no remembered request may have an
// idempotency key that begins with it, as the entry's own record and the derived keys would.
func (s *State) canShareRecord(c *fsmpb.Writes) bool {
	id := &fsmpb.Request{Key: c.Key, UntilMs: c.UntilMs}
	if c.Key == "" || c.UntilMs == 0 || !s.idempotencyKeyUsable(id) {
		return false
	}
	unused := true
	// The requests are sorted by their request keys, which begin with the idempotency key. So only the first request
	// key at or after c.Key needs to be checked.
	s.requests.Ascend(compressKey(c.Key), func(key shortKey, _ packedRequest) bool {
		unused = !strings.HasPrefix(string(key), c.Key)
		return false
	})
	return unused
}

// withDerivedKeys returns a copy of c in which each write without an idempotency key has a derived one. It is the
// fallback for writes that can't share a record: each is then remembered separately.
func withDerivedKeys(c *fsmpb.Writes) *fsmpb.Writes {
	keyed := &fsmpb.Writes{}
	for i, w := range c.Writes {
		if id := w.Request; id != nil && id.Key == "" && c.Key != "" {
			w = &fsmpb.Write{
				Tokens: w.Tokens, Principal: w.Principal, Guard: w.Guard, Ops: w.Ops,
				Request: &fsmpb.Request{Key: KeyInEntry(c.Key, i, c.UntilMs), Path: id.Path, Digest: id.Digest, UntilMs: c.UntilMs},
			}
		}
		keyed.Writes = append(keyed.Writes, w)
	}
	return keyed
}

// rememberWrites stores the shared record, with the outcomes of the writes that have no idempotency key. If there are
// no such outcomes, it stores nothing.
//
// The record has two lists, in the order of the entry's writes. Outcome.Writes has each write's outcome, and Asked has
// each write's fingerprint (see askedBy), of fingerprintBytes bytes. A write that is not remembered here keeps its
// position in both, with an empty outcome and a fingerprint of zeros.
func (s *State) rememberWrites(c *fsmpb.Writes, outcome *fsmpb.Outcome) {
	r := &fsmpb.RequestRecord{Request: &fsmpb.Request{Key: c.Key, UntilMs: c.UntilMs}, Outcome: &fsmpb.Outcome{Index: s.index}}
	r.GoneMs = s.expiringKeyGoneMS(r.Request) // when the record is forgotten: not before the entry's key expires
	r.Asked, r.Outcome.Writes = make([]byte, len(c.Writes)*fingerprintBytes), make([]*fsmpb.Outcome, 0, len(c.Writes))
	anyRemembered, empty := false, &fsmpb.Outcome{}
	for i, w := range c.Writes {
		o := empty
		// Remember a write without an idempotency key, unless it was refused as invalid or forbidden.
		if id := w.Request; id != nil && id.Key == "" && worthRemembering(outcome.Writes[i]) {
			o, anyRemembered = outcome.Writes[i], true
			o.Attempt = 1
			copy(r.Asked[i*fingerprintBytes:], askedBy(w.Principal, id))
		}
		r.Outcome.Writes = append(r.Outcome.Writes, o)
	}
	if anyRemembered {
		s.setRequest(requestKey("", r.Request), r) // the shared record is filed under no principal
	}
}

const (
	senderHashBytes  = 8 // the size of a fingerprint's first hash, that of the path and principal
	fingerprintBytes = senderHashBytes + 8
)

// askedBy returns the fingerprint by which a shared record recognizes the retry of a write. It consists of two hashes:
// one of the write's path and principal, and one of its request digest.
func askedBy(principal string, id *fsmpb.Request) []byte {
	fingerprint := make([]byte, 0, fingerprintBytes)
	fingerprint = binary.LittleEndian.AppendUint64(fingerprint, xxhash.Sum64String(id.Path+"\x00"+principal))
	return binary.LittleEndian.AppendUint64(fingerprint, xxhash.Sum64(id.Digest))
}

// requestInEntry looks up a write with a derived idempotency key in its entry's shared record. It returns the record
// that the write would have if it were remembered separately, or nil if the write is not remembered there.
func (s *State) requestInEntry(principal string, id *fsmpb.Request) *fsmpb.RequestRecord {
	// Split the derived key into the entry's key and the write's position i.
	prefix, _, expiring := strings.Cut(id.Key, ServerKeyMark)
	entryKey, number, found := strings.Cut(prefix, "-")
	i, err := strconv.ParseUint(number, 10, 16)
	if !expiring || !found || err != nil {
		return nil
	}
	packed, ok := s.requests.Get(requestKey("", &fsmpb.Request{Key: entryKey}))
	if !ok {
		return nil
	}
	shared, fingerprint := packed.unpack(), askedBy(principal, id)
	// The entry must have a write at position i, and the idempotency key must be exactly the one derived for that
	// write.
	if int(i) >= len(shared.Outcome.Writes) || id.Key != KeyInEntry(entryKey, int(i), shared.Request.UntilMs) {
		return nil
	}
	original := shared.Asked[i*fingerprintBytes:][:fingerprintBytes]
	// If the first hashes differ, the path or principal does. The request is then a separate one, although it has the
	// same idempotency key.
	if !bytes.Equal(original[:senderHashBytes], fingerprint[:senderHashBytes]) {
		return nil
	}
	r := &fsmpb.RequestRecord{
		Principal: principal, Request: &fsmpb.Request{Key: id.Key, Path: id.Path, Digest: id.Digest, UntilMs: shared.Request.UntilMs},
		Attempt: 1, Outcome: shared.Outcome.Writes[i], GoneMs: shared.GoneMs,
	}
	if !bytes.Equal(original, fingerprint) {
		// The second hashes differ, so the idempotency key is being reused for a different request. The caller detects
		// that by comparing r.Request.Digest with id.Digest, and answers key_reused. The original request digest was
		// not kept, so the fingerprint takes its place: any value other than id.Digest will do.
		r.Request.Digest = original
	}
	return r
}
