package fsm

import (
	"bytes"
	"encoding/binary"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
)

// This file remembers the outcomes of requests, so that a retry gets the first outcome and is not applied again (P11).
// A command calls checkRetry before it does anything for the request, and remember afterwards. Advance removes a record
// when its time to be forgotten (goneMS) has come.
//
// Most requests have a record of their own, under their request key (shortkey.go). The exceptions share a record: the
// requests of a lane (lane.go), and the writes of one entry that had no idempotency key (entrykeys.go).
//
// An idempotency key "names a lane" if it has the form LANE.lane-N.…, which makes its request number N of that lane. A
// lane is a client's series of requests, of which the state remembers only the latest. Each shared record has a field
// of its own:
//   - KeepUntilMs is the cluster time until which a lane's record must stay, so that it refuses the lane's earlier
//     requests.
//   - Asked has two hashes for each of an entry's writes, by which a retry is checked to be the same write.
//
// A parameter named id identifies a request by its idempotency key (Key), path and request digest. id.UntilMs is the
// cluster time at which an expiring idempotency key expires, and 0 for a client-chosen one.
//
// A shortKey is a compressed request key. Uncompressed, it is the idempotency key, the path and the principal, with
// zero bytes between them. State.requests maps these keys to the records, and State.requestRemovals sorts the records
// by goneMS.

// A packedRequest is a remembered request in its packed form. There can be millions, and few are ever read again, so
// each is a single string:
//
//	8 bytes    goneMS
//	8 bytes    the record's hash, for the state digest
//	4 bytes    the length of the request key
//	...        the request key, as a shortKey
//	...        the rest: an encoded fsmpb.RequestRecord
//
// To save memory, the encoded record omits what the string already has: gone_ms, and the principal, path and
// idempotency key, which are in the request key.
//
// The record of a lane differs in two ways. It keeps the principal, path and idempotency key, because a lane's request
// key does not have them all. And it begins with the field sequence, the request's number in its lane, so that this
// number can be read without decoding the other fields.
type packedRequest string

const requestHeader = 8 + 8 + 4 // the bytes before the request key

// sequenceTag is the protobuf tag of the field sequence (number 7) of an fsmpb.RequestRecord.
const sequenceTag = 7<<3 | byte(protowire.VarintType)

// A requestEncoder packs requests. It reuses its fields between calls, to avoid allocations.
type requestEncoder struct {
	rest fsmpb.RequestRecord // the part of the record that is encoded with protobuf
	id   fsmpb.Request       // rest.Request, without the idempotency key and path
	buf  [1024]byte
}

// encode packs the record r, which is filed under key.
func (e *requestEncoder) encode(key shortKey, r *fsmpb.RequestRecord) packedRequest {
	e.rest = fsmpb.RequestRecord{Attempt: r.Attempt, Outcome: r.Outcome, Asked: r.Asked, KeepUntilMs: r.KeepUntilMs}
	// Store the principal, path and idempotency key only if they can't be recovered from the request key: if this is
	// the record of a lane (it has a Sequence), or if the request key can't be split into its parts.
	if r.Sequence != 0 || ambiguousKeyParts(r.Request.Key, r.Request.Path, r.Principal) {
		e.rest.Request, e.rest.Principal = r.Request, r.Principal
	} else {
		e.id = fsmpb.Request{Digest: r.Request.Digest, UntilMs: r.Request.UntilMs}
		e.rest.Request = &e.id
	}
	b := binary.LittleEndian.AppendUint64(e.buf[:0], r.GoneMs)
	b = binary.LittleEndian.AppendUint64(b, requestRecordHash(r))
	b = append(binary.LittleEndian.AppendUint32(b, uint32(len(key))), key...)
	if r.Sequence != 0 {
		b = protowire.AppendVarint(append(b, sequenceTag), r.Sequence)
	}
	b, err := proto.MarshalOptions{}.MarshalAppend(b, &e.rest)
	if err != nil {
		panic(err) // can't happen: the record's strings were decoded from the log
	}
	return packedRequest(b)
}

// goneMS returns the cluster time at which the request is forgotten. It is 0 for an acquire that is remembered for as
// long as it waits or holds its lease.
func (r packedRequest) goneMS() uint64 { return binary.LittleEndian.Uint64([]byte(r[:8])) }
func (r packedRequest) hash() uint64   { return binary.LittleEndian.Uint64([]byte(r[8:16])) }

// parts returns the request key and the encoded fields that follow it.
func (r packedRequest) parts() (key shortKey, rest string) {
	end := requestHeader + int(binary.LittleEndian.Uint32([]byte(r[16:requestHeader])))
	return shortKey(r[requestHeader:end]), string(r[end:])
}

func (r packedRequest) key() shortKey {
	key, _ := r.parts()
	return key
}

// sequence returns the request's sequence number in its lane, or 0 if this is not the record of a lane.
func (r packedRequest) sequence() uint64 {
	_, rest := r.parts()
	if rest[0] != sequenceTag {
		return 0
	}
	n, _ := protowire.ConsumeVarint([]byte(rest[1:min(len(rest), 1+binary.MaxVarintLen64)]))
	return n
}

// unpack unpacks the request.
func (r packedRequest) unpack() *fsmpb.RequestRecord {
	all := new(fsmpb.RequestRecord)
	if err := proto.Unmarshal(r.appendEncoded(nil), all); err != nil {
		panic(err) // can't happen: encode has produced these bytes
	}
	return all
}

// appendEncoded appends the complete fsmpb.RequestRecord to b, in protobuf encoding. It writes the fields that encode
// has omitted, and then the stored ones. So the field request can occur twice: first with the idempotency key and path,
// and then with its other parts. Protobuf merges the two when it decodes them.
func (r packedRequest) appendEncoded(b []byte) []byte {
	short, rest := r.parts()
	key, pathAndPrincipal, _ := strings.Cut(short.decompress(), "\x00")
	path, principal, _ := strings.Cut(pathAndPrincipal, "\x00")
	const (
		idKeyField, idPathField              = 1, 2    // of fsmpb.Request
		principalField, idField, goneMSField = 1, 2, 5 // of fsmpb.RequestRecord
	)
	// The condition is the opposite of the one in encode.
	if r.sequence() == 0 && !ambiguousKeyParts(key, path, principal) {
		id := appendText(make([]byte, 0, 256), idKeyField, key)
		id = appendText(id, idPathField, path)
		b = appendText(b, principalField, principal)
		b = appendText(b, idField, string(id))
	}
	if gone := r.goneMS(); gone != 0 {
		b = protowire.AppendVarint(protowire.AppendTag(b, goneMSField, protowire.VarintType), gone)
	}
	return append(b, rest...)
}

// appendText appends a protobuf string field to b, unless the string is empty.
func appendText(b []byte, field protowire.Number, text string) []byte {
	if text == "" {
		return b
	}
	return protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), text)
}

// ambiguousKeyParts reports whether a part of a request key has control characters, so that the request key could not
// be split into its parts again. The API lets no such request through.
func ambiguousKeyParts(key, path, principal string) bool {
	return HasControl(key) || HasControl(path) || HasControl(principal)
}

func hasIdempotencyKey(r *fsmpb.Request) bool { return r != nil && r.Key != "" }

// checkRetry returns a nil outcome if the request is new and should be applied. For a retry, it counts the attempt, and
// returns the remembered outcome and the attempt's number (P11). It returns the refusal key_reused if the idempotency
// key was used for a different request, and key_expired if that key can't be used now.
func (s *State) checkRetry(principal string, id *fsmpb.Request) (o *fsmpb.Outcome, attempt uint64) {
	o = s.Decided(principal, id)
	switch {
	case o == nil && !s.idempotencyKeyUsable(id):
		return keyExpired(), 0
	case o == nil:
		return nil, 0
	case o.Code == fsmpb.Code_CODE_KEY_REUSED, o.Code == fsmpb.Code_CODE_KEY_EXPIRED:
		return o, 0
	}
	r := s.findRequest(principal, id)
	r.Attempt++
	s.setRequest(requestKeyOfRecord(r), r)
	return o, r.Attempt
}

// idempotencyKeyUsable reports whether a new request may use id's idempotency key. That is always so if the key is
// client-chosen, or if there is none. An expiring key must not have expired yet, and must expire within the next ten
// minutes (KeepRequestMS). Without that limit, a client could make up an expiring key that is remembered for longer
// than a client-chosen one.
func (s *State) idempotencyKeyUsable(id *fsmpb.Request) bool {
	until := id.GetUntilMs()
	return until == 0 || id.Key == "" || s.clockMS < until && until <= s.clockMS+KeepRequestMS
}

func keyExpired() *fsmpb.Outcome { return &fsmpb.Outcome{Code: fsmpb.Code_CODE_KEY_EXPIRED} }

// Decided returns the remembered outcome of a request, or nil if the request is new or has no idempotency key. It
// returns key_reused if the idempotency key was used for a different request. It returns key_expired if the state can't
// tell any more whether the request is new, because its key has expired or its lane has moved on.
func (s *State) Decided(principal string, id *fsmpb.Request) *fsmpb.Outcome {
	if !hasIdempotencyKey(id) {
		return nil
	}
	l := s.laneOf(principal, id)
	r := s.findRequestWithLane(l, principal, id)
	if r == nil {
		expired := id.UntilMs != 0 && id.UntilMs <= s.clockMS
		if expired || l.hasMovedOn() { // there may have been a record
			return keyExpired()
		}
		return nil
	}
	// If the request digests differ, the idempotency key is being reused. But a record without a request digest matches
	// any request. A cancel stores such a record if it arrives before the acquire that it cancels.
	if !bytes.Equal(r.Request.Digest, id.Digest) && len(r.Request.Digest) > 0 {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_KEY_REUSED}
	}
	return r.Outcome
}

// outcomeToStore returns the part of an outcome that must be remembered. For a grant, that is only the index and the
// token, because a retry finds the rest in the lease.
func outcomeToStore(o *fsmpb.Outcome) *fsmpb.Outcome {
	if granted := o.Take > 0; granted { // Take is the number of slots granted, which only a grant has
		return &fsmpb.Outcome{Index: o.Index, Token: o.Token}
	}
	return o
}

// The values of remember's parameter holdsOrWaits.
const (
	keepWhileActive = true // the request was granted a lease, or was queued
	keepUsualTime   = false
)

// remember stores the outcome of a new request, and sets the outcome's Index and Attempt. It returns the request key of
// the record, or "" if it has stored nothing.
//
// The record is forgotten as follows:
//
//   - A queued request is remembered for as long as it waits.
//   - Any other request with an expiring idempotency key is forgotten once that key has expired.
//   - With a client-chosen key, a grant is remembered for as long as its holder lasts, and any other outcome for ten
//     minutes.
func (s *State) remember(principal string, id *fsmpb.Request, o *fsmpb.Outcome, holdsOrWaits bool) (key shortKey) {
	if !hasIdempotencyKey(id) || !worthRemembering(o) {
		return ""
	}
	o.Index, o.Attempt = s.index, 1
	r := &fsmpb.RequestRecord{Principal: principal, Request: id, Attempt: 1, Outcome: outcomeToStore(o)}
	switch {
	case id.UntilMs != 0 && o.Code != fsmpb.Code_CODE_QUEUED:
		r.GoneMs = s.expiringKeyGoneMS(id)
	case !holdsOrWaits:
		r.GoneMs = s.clockMS + KeepRequestMS
	}
	key = s.enterLane(r)
	s.setRequest(key, r)
	return key
}

// worthRemembering reports whether an outcome applies to all attempts of the request. The refusal of an invalid or
// forbidden attempt applies only to that attempt.
func worthRemembering(o *fsmpb.Outcome) bool {
	return o.Code != fsmpb.Code_CODE_INVALID_REQUEST && o.Code != fsmpb.Code_CODE_FORBIDDEN
}

// expiringKeyGoneMS returns when to forget a request with an expiring idempotency key: when that key expires, but at
// least KeepExpiringKeyMS from now. So a retry either finds the record or gets key_expired (P11).
func (s *State) expiringKeyGoneMS(id *fsmpb.Request) uint64 {
	return max(id.UntilMs, s.clockMS+KeepExpiringKeyMS)
}

// keepWhileHeld is the goneMS of a grant that is remembered for as long as its holder lasts.
const keepWhileHeld = 0

// updateOutcome replaces the outcome of a request that is already remembered, as when a waiter is granted or a grant is
// cancelled. It returns the request key of the record, or "" if there is no record.
//
// goneMS is when to forget the request. For an expiring idempotency key, expiringKeyGoneMS decides instead.
func (s *State) updateOutcome(principal string, id *fsmpb.Request, o *fsmpb.Outcome, goneMS uint64) shortKey {
	r := s.findRequest(principal, id)
	if r == nil {
		return "" // the lease has outlived its acquire's expiring idempotency key
	}
	o.Index, o.Attempt = s.index, r.Attempt
	r.Outcome, r.GoneMs = outcomeToStore(o), goneMS
	if r.Request.UntilMs != 0 {
		r.GoneMs = s.expiringKeyGoneMS(r.Request)
	}
	key := requestKeyOfRecord(r)
	s.setRequest(key, r)
	return key
}

// startRetention sets the time at which an acquire is forgotten, once its holder has ended. key is the acquire's
// request key, and token is the holder's. It does nothing if the record already has such a time, or if the record is no
// longer that of this grant, as when a later request of the same lane has replaced it.
func (s *State) startRetention(key shortKey, token, goneMS uint64) {
	packed, ok := s.requests.Get(key)
	if !ok || packed.goneMS() != 0 {
		return
	}
	if r := packed.unpack(); r.Outcome.Code == fsmpb.Code_CODE_OK && r.Outcome.Token == token {
		r.GoneMs = goneMS
		s.setRequest(key, r)
	}
}

// findRequest returns the record of a request, or nil if the request is not remembered.
func (s *State) findRequest(principal string, id *fsmpb.Request) *fsmpb.RequestRecord {
	return s.findRequestWithLane(s.laneOf(principal, id), principal, id)
}

// findRequestWithLane is findRequest for a caller that has already looked up the request's lane. It tries the lane's
// record, then a record of the request's own, and then the shared record of an entry's writes.
func (s *State) findRequestWithLane(l lane, principal string, id *fsmpb.Request) *fsmpb.RequestRecord {
	if r := l.recordOf(id); r != nil {
		return r
	}
	// A shortcut: this request names a lane, and no request that names a lane has a record of its own. So the other
	// lookups would find nothing.
	if l.sequence != 0 && s.requestsOutsideLanes == 0 {
		return nil
	}
	if r, ok := s.requests.Get(requestKey(principal, id)); ok {
		return r.unpack()
	}
	return s.requestInEntry(principal, id)
}

// requestKeyOfRecord returns the request key under which a record is filed. For the record of a lane, that is the
// lane's key.
func requestKeyOfRecord(r *fsmpb.RequestRecord) shortKey {
	if r.Sequence != 0 {
		return laneKey(r.Principal, r.Request.Key)
	}
	return requestKey(r.Principal, r.Request)
}

// setRequest adds or replaces the record of a request, and updates the indexes and the state digest.
func (s *State) setRequest(key shortKey, record *fsmpb.RequestRecord) {
	// A lane's record must also stay for as long as the lane's earlier requests would have been remembered.
	if record.Sequence != 0 && record.GoneMs != 0 {
		record.GoneMs = laneGoneMS(record)
	}
	r := s.encoder.encode(key, record)
	s.digestSum += r.hash()
	if old, ok := s.requests.Set(r.key(), r); !ok {
		s.countRequest(key, 1)
	} else {
		s.digestSum -= old.hash()
		if old.goneMS() == r.goneMS() {
			// requestRemovals is used only for the time and the request key. Neither has changed, so the old record can
			// stay there.
			return
		}
		if old.goneMS() != 0 {
			s.requestRemovals.Delete(old)
		}
	}
	if r.goneMS() != 0 {
		s.requestRemovals.Set(r)
	}
}

// removeRequest forgets a request that was found in requestRemovals.
func (s *State) removeRequest(listed packedRequest) {
	r, _ := s.requests.Delete(listed.key())
	s.requestRemovals.Delete(listed)
	s.digestSum -= r.hash()
	s.countRequest(r.key(), -1)
}

// countRequest updates the counters when a record is added (delta 1) or removed (delta -1).
func (s *State) countRequest(key shortKey, delta int) {
	s.addUse(key.principal(), Use{Requests: delta})
	// laneMark occurs in each idempotency key that names a lane, but not in the request key of a lane's record. So this
	// is a request that may name a lane, but has a record of its own.
	if strings.Contains(string(key), laneMark) {
		s.requestsOutsideLanes += delta
	}
}

// RequestKey returns a request's request key. The event that ends a wait identifies the acquire by this string
// (Decision.RequestKey).
func RequestKey(principal string, id *fsmpb.Request) string {
	return string(requestKey(principal, id))
}

// Attempt returns the number of the latest attempt of an acquire, and whether the acquire is queued. ok is false unless
// the acquire is remembered as queued or granted, because otherwise a Cancel would have nothing to undo.
func (s *State) Attempt(principal string, id *fsmpb.Request) (attempt uint64, queued, ok bool) {
	r := s.findRequest(principal, id)
	if r == nil || !bytes.Equal(r.Request.Digest, id.Digest) {
		return 0, false, false
	}
	code := r.Outcome.Code
	queued = code == fsmpb.Code_CODE_QUEUED
	return r.Attempt, queued, queued || code == fsmpb.Code_CODE_OK
}

// Remembers reports whether the request is remembered. The leader lets the retry of such a request through even when a
// quota would refuse a new one.
func (s *State) Remembers(principal string, id *fsmpb.Request) bool {
	if !hasIdempotencyKey(id) {
		return false
	}
	return s.findRequest(principal, id) != nil
}
