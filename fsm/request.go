package fsm

import (
	"bytes"
	"encoding/binary"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
)

// request is a remembered mutation. There can be millions of them, and few are asked for again, so each is one text: when
// it leaves, the hash of its record, the length of its key, the key, and an fsmpb.RequestRecord. That lacks what the key tells
// (principal, path and the client's key), and gone_ms. The key of a lane's record tells none of these, and its
// sequence number comes first.
type request string

const requestHeader = 8 + 8 + 4 // bytes before the key

// sequenceTag begins the field sequence of an fsmpb.RequestRecord.
const sequenceTag = 7<<3 | byte(protowire.VarintType)

// requestEncoder has the memory that encoding a request needs, to use it again.
type requestEncoder struct {
	part fsmpb.RequestRecord
	id   fsmpb.Request
	buf  [1024]byte
}

func (e *requestEncoder) encode(key shortKey, r *fsmpb.RequestRecord) request {
	e.part = fsmpb.RequestRecord{Attempt: r.Attempt, Outcome: r.Outcome, Asked: r.Asked, KeepUntilMs: r.KeepUntilMs}
	if r.Sequence != 0 || unusual(r.Request.Key, r.Request.Path, r.Principal) {
		e.part.Request, e.part.Principal = r.Request, r.Principal
	} else {
		e.id = fsmpb.Request{Digest: r.Request.Digest, UntilMs: r.Request.UntilMs}
		e.part.Request = &e.id
	}
	b := binary.LittleEndian.AppendUint64(e.buf[:0], r.GoneMs)
	b = binary.LittleEndian.AppendUint64(b, requestDigest(r))
	b = append(binary.LittleEndian.AppendUint32(b, uint32(len(key))), key...)
	if r.Sequence != 0 {
		b = protowire.AppendVarint(append(b, sequenceTag), r.Sequence)
	}
	b, err := proto.MarshalOptions{}.MarshalAppend(b, &e.part)
	if err != nil {
		panic(err) // all of it was decoded from the log
	}
	return request(b)
}

// goneMS is the cluster time at which it leaves; 0: not while its lease lives.
func (r request) goneMS() uint64 { return binary.LittleEndian.Uint64([]byte(r[:8])) }
func (r request) hash() uint64   { return binary.LittleEndian.Uint64([]byte(r[8:16])) }

// parts are the key, as requestKey gives it, and the rest of the record.
func (r request) parts() (key shortKey, rest string) {
	end := requestHeader + int(binary.LittleEndian.Uint32([]byte(r[16:requestHeader])))
	return shortKey(r[requestHeader:end]), string(r[end:])
}

func (r request) key() shortKey {
	key, _ := r.parts()
	return key
}

// sequence is the number of the request in its lane; 0: the record is no lane's.
func (r request) sequence() uint64 {
	_, rest := r.parts()
	if rest[0] != sequenceTag {
		return 0
	}
	n, _ := protowire.ConsumeVarint([]byte(rest[1:min(len(rest), 1+binary.MaxVarintLen64)]))
	return n
}

// record is the whole request.
func (r request) record() *fsmpb.RequestRecord {
	all := new(fsmpb.RequestRecord)
	if err := proto.Unmarshal(r.encoded(nil), all); err != nil {
		panic(err) // encode has made it
	}
	return all
}

// encoded appends the whole record. What is there twice is read from the rest.
func (r request) encoded(b []byte) []byte {
	short, rest := r.parts()
	key, names, _ := strings.Cut(short.long(), "\x00")
	path, principal, _ := strings.Cut(names, "\x00")
	// The numbers are those of the fields in fsm.proto.
	if r.sequence() == 0 && !unusual(key, path, principal) {
		request := appendText(appendText(make([]byte, 0, 256), 1, key), 2, path)
		b = appendText(appendText(b, 1, principal), 2, string(request))
	}
	if gone := r.goneMS(); gone != 0 {
		b = protowire.AppendVarint(protowire.AppendTag(b, 5, protowire.VarintType), gone)
	}
	return append(b, rest...)
}

// appendText appends a field, unless it is empty.
func appendText(b []byte, field protowire.Number, text string) []byte {
	if text == "" {
		return b
	}
	return protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), text)
}

// unusual says that the key of a request, which joins these three, doesn't tell them apart. No API lets such
// names through.
func unusual(key, path, principal string) bool {
	return HasControl(key) || HasControl(path) || HasControl(principal)
}

func remembered(r *fsmpb.Request) bool { return r != nil && r.Key != "" }

// repeated looks up what was decided about this request before (P11). It
// returns nil if the request is new, and key_reused if it is another request
// under a key that was used. Otherwise the attempt is counted.
func (s *State) repeated(principal string, id *fsmpb.Request) (o *fsmpb.Outcome, attempt uint64) {
	o = s.Decided(principal, id)
	switch {
	case o == nil && !s.usable(id):
		return keyExpired(), 0
	case o == nil, o.Code == fsmpb.Code_CODE_KEY_REUSED, o.Code == fsmpb.Code_CODE_KEY_EXPIRED:
		return o, 0
	}
	r := s.request(principal, id)
	r.Attempt++
	s.setRequest(recordKey(r), r)
	return o, r.Attempt
}

// usable says whether a key that has no record may have one. Of those that servers make
// none is valid for as long as clients' are kept: whoever makes one up must not be able
// to have it kept for longer.
func (s *State) usable(id *fsmpb.Request) bool {
	until := id.GetUntilMs()
	return until == 0 || id.Key == "" || s.clockMS < until && until <= s.clockMS+KeepRequestMS
}

func keyExpired() *fsmpb.Outcome { return &fsmpb.Outcome{Code: fsmpb.Code_CODE_KEY_EXPIRED} }

// Decided is the remembered outcome of this request; nil if it is new, key_reused if
// it is another request under a key that was used, and key_expired if nobody can tell
// any more whether it is new.
func (s *State) Decided(principal string, id *fsmpb.Request) *fsmpb.Outcome {
	if !remembered(id) {
		return nil
	}
	l := s.laneOf(principal, id)
	r := s.requestWith(l, principal, id)
	if r == nil && (id.UntilMs != 0 && id.UntilMs <= s.clockMS || l.passed()) {
		return keyExpired()
	}
	if r == nil {
		return nil
	}
	// Cancelled before it came, it has no digest yet, and needs none.
	if !bytes.Equal(r.Request.Digest, id.Digest) && len(r.Request.Digest) > 0 {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_KEY_REUSED}
	}
	return r.Outcome
}

// kept is what must be kept of an outcome. Of a grant, the lease has the rest.
func kept(o *fsmpb.Outcome) *fsmpb.Outcome {
	if granted := o.Take > 0; granted {
		return &fsmpb.Outcome{Index: o.Index, Token: o.Token}
	}
	return o
}

// remember keeps the outcome of a request. live: it granted a lease or a place
// in a queue, whose life the record shares. It returns the key of the record; "": none.
func (s *State) remember(principal string, id *fsmpb.Request, o *fsmpb.Outcome, live bool) (key shortKey) {
	if !remembered(id) || !lasting(o) {
		return ""
	}
	o.Index, o.Attempt = s.index, 1
	r := &fsmpb.RequestRecord{Principal: principal, Request: id, Attempt: 1, Outcome: kept(o)}
	switch {
	case id.UntilMs != 0 && o.Code != fsmpb.Code_CODE_QUEUED:
		r.GoneMs = s.keepServerMade(id)
	case !live:
		r.GoneMs = s.clockMS + KeepRequestMS
	}
	key = s.enterLane(r)
	s.setRequest(key, r)
	return key
}

// lasting says that the outcome is of the request, and not of one attempt only.
func lasting(o *fsmpb.Outcome) bool {
	return o.Code != fsmpb.Code_CODE_INVALID_REQUEST && o.Code != fsmpb.Code_CODE_FORBIDDEN
}

// keepServerMade is when the record of a key that a server made leaves: not before the
// key has expired, so that a repetition finds one or the other (P11).
func (s *State) keepServerMade(id *fsmpb.Request) uint64 {
	return max(id.UntilMs, s.clockMS+KeepServerMadeMS)
}

// decide gives a request that waited, or was granted, its outcome. goneMS is as
// in request; a key that the server made is forgotten sooner. It returns the key of the record; "": none.
func (s *State) decide(principal string, id *fsmpb.Request, o *fsmpb.Outcome, goneMS uint64) shortKey {
	r := s.request(principal, id)
	if r == nil {
		return "" // a key that the server made, of a lease that has outlived it
	}
	o.Index, o.Attempt = s.index, r.Attempt
	r.Outcome, r.GoneMs = kept(o), goneMS
	if r.Request.UntilMs != 0 {
		r.GoneMs = s.keepServerMade(r.Request)
	}
	key := recordKey(r)
	s.setRequest(key, r)
	return key
}

// finish starts the time of a record that lived as long as the lease with this
// token.
func (s *State) finish(key shortKey, token, goneMS uint64) {
	was, ok := s.requests.Get(key)
	if !ok || was.goneMS() != 0 {
		return
	}
	if r := was.record(); r.Outcome.Code == fsmpb.Code_CODE_OK && r.Outcome.Token == token {
		r.GoneMs = goneMS
		s.setRequest(key, r)
	}
}

// request is what is remembered of this request; nil: nothing.
func (s *State) request(principal string, id *fsmpb.Request) *fsmpb.RequestRecord {
	return s.requestWith(s.laneOf(principal, id), principal, id)
}

// requestWith is request for a caller that has looked up the lane.
func (s *State) requestWith(l lane, principal string, id *fsmpb.Request) *fsmpb.RequestRecord {
	if r := l.record(id); r != nil {
		return r
	}
	if l.sequence != 0 && s.besideLanes == 0 {
		return nil
	}
	if r, ok := s.requests.Get(requestKey(principal, id)); ok {
		return r.record()
	}
	return s.requestInEntry(principal, id)
}

// recordKey is where a record is kept.
func recordKey(r *fsmpb.RequestRecord) shortKey {
	if r.Sequence != 0 {
		return laneKey(r.Principal, r.Request.Key)
	}
	return requestKey(r.Principal, r.Request)
}

func (s *State) setRequest(key shortKey, record *fsmpb.RequestRecord) {
	if record.Sequence != 0 && record.GoneMs != 0 {
		record.GoneMs = laneGoneMS(record)
	}
	r := s.encoder.encode(key, record)
	s.sum += r.hash()
	if old, ok := s.requests.Set(r.key(), r); !ok {
		s.countRequest(key, 1)
	} else {
		s.sum -= old.hash()
		if old.goneMS() == r.goneMS() {
			return // leaving is ordered by time and key, so the old record can stand for the new one there
		}
		if old.goneMS() != 0 {
			s.leaving.Delete(old)
		}
	}
	if r.goneMS() != 0 {
		s.leaving.Set(r)
	}
}

// removeRequest takes one of those that are leaving.
func (s *State) removeRequest(due request) {
	r, _ := s.requests.Delete(due.key())
	s.leaving.Delete(due)
	s.sum -= r.hash()
	s.countRequest(r.key(), -1)
}

func (s *State) countRequest(key shortKey, add int) {
	s.use(key.principal(), 0, add)
	if strings.Contains(string(key), laneMark) {
		s.besideLanes += add
	}
}

// RequestKey is how a Decision names a request.
func RequestKey(principal string, id *fsmpb.Request) string {
	return string(requestKey(principal, id))
}

// Attempt is the number of the latest attempt of an acquire, and whether it is
// in a queue, or else was granted; ok is false if it has nothing that a Cancel
// would end.
func (s *State) Attempt(principal string, id *fsmpb.Request) (attempt uint64, queued, ok bool) {
	r := s.request(principal, id)
	if r == nil || !bytes.Equal(r.Request.Digest, id.Digest) {
		return 0, false, false
	}
	code := r.Outcome.Code
	queued = code == fsmpb.Code_CODE_QUEUED
	return r.Attempt, queued, queued || code == fsmpb.Code_CODE_OK
}

// Remembers says whether the outcome of this request is known: then it is
// answered even where a new one would be refused for want of room.
func (s *State) Remembers(principal string, id *fsmpb.Request) bool {
	if !remembered(id) {
		return false
	}
	return s.request(principal, id) != nil
}
