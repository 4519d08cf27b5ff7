package fsm

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"fencepost/fsm/fsmpb"
)

// Most writes arrive without an idempotency key. A record for each would fill the table of requests, so such
// writes derive their idempotency keys from their log entry's, and share one record. Retries can't tell the difference.

// KeyInEntry derives the idempotency key of an entry's i-th write from the entry's own.
func KeyInEntry(key string, i int, untilMS uint64) string {
	return key + "-" + strconv.Itoa(i) + ServerKeyMark + strconv.FormatUint(untilMS, 10)
}

// oneRecord reports whether the writes without an idempotency key can share a record: the entry's
// idempotency key is usable, and no remembered request has it as a prefix.
func (s *State) oneRecord(c *fsmpb.Writes) bool {
	id := &fsmpb.Request{Key: c.Key, UntilMs: c.UntilMs}
	if c.Key == "" || c.UntilMs == 0 || !s.usable(id) {
		return false
	}
	first := true
	s.requests.Ascend(shorten(c.Key), func(key shortKey, _ request) bool {
		first = !strings.HasPrefix(string(key), c.Key)
		return false
	})
	return first
}

// withKeys derives an idempotency key for each write that has none.
func withKeys(c *fsmpb.Writes) *fsmpb.Writes {
	all := &fsmpb.Writes{}
	for i, w := range c.Writes {
		if id := w.Request; id != nil && id.Key == "" && c.Key != "" {
			w = &fsmpb.Write{
				Tokens: w.Tokens, Principal: w.Principal, Guard: w.Guard, Ops: w.Ops,
				Request: &fsmpb.Request{Key: KeyInEntry(c.Key, i, c.UntilMs), Path: id.Path, Digest: id.Digest, UntilMs: c.UntilMs},
			}
		}
		all.Writes = append(all.Writes, w)
	}
	return all
}

// rememberWrites stores one record with the outcomes of the writes that have no idempotency key.
func (s *State) rememberWrites(c *fsmpb.Writes, all *fsmpb.Outcome) {
	r := &fsmpb.RequestRecord{Request: &fsmpb.Request{Key: c.Key, UntilMs: c.UntilMs}, Outcome: &fsmpb.Outcome{Index: s.index}}
	r.GoneMs = s.keepServerMade(r.Request)
	r.Asked, r.Outcome.Writes = make([]byte, len(c.Writes)*askedBytes), make([]*fsmpb.Outcome, 0, len(c.Writes))
	any, none := false, &fsmpb.Outcome{}
	for i, w := range c.Writes {
		o := none
		if id := w.Request; id != nil && id.Key == "" && lasting(all.Writes[i]) {
			o, any = all.Writes[i], true
			o.Attempt = 1
			copy(r.Asked[i*askedBytes:], askedBy(w.Principal, id))
		}
		r.Outcome.Writes = append(r.Outcome.Writes, o)
	}
	if any {
		s.setRequest(requestKey("", r.Request), r)
	}
}

const (
	whoseBytes = 8
	askedBytes = whoseBytes + 8
)

// askedBy is all that is kept of a request beside its outcome: whose it is and what it was
// sent to, and then its digest.
func askedBy(principal string, id *fsmpb.Request) []byte {
	asked := make([]byte, 0, askedBytes)
	asked = binary.LittleEndian.AppendUint64(asked, xxhash.Sum64String(id.Path+"\x00"+principal))
	return binary.LittleEndian.AppendUint64(asked, xxhash.Sum64(id.Digest))
}

// requestInEntry is the record of a request as if it had its own; nil: there is none.
func (s *State) requestInEntry(principal string, id *fsmpb.Request) *fsmpb.RequestRecord {
	place, _, made := strings.Cut(id.Key, ServerKeyMark)
	entry, number, found := strings.Cut(place, "-")
	i, err := strconv.ParseUint(number, 10, 16)
	if !made || !found || err != nil {
		return nil
	}
	kept, ok := s.requests.Get(requestKey("", &fsmpb.Request{Key: entry}))
	if !ok {
		return nil
	}
	all, asked := kept.record(), askedBy(principal, id)
	if int(i) >= len(all.Outcome.Writes) || id.Key != KeyInEntry(entry, int(i), all.Request.UntilMs) {
		return nil
	}
	was := all.Asked[i*askedBytes:][:askedBytes]
	if !bytes.Equal(was[:whoseBytes], asked[:whoseBytes]) {
		return nil
	}
	r := &fsmpb.RequestRecord{
		Principal: principal, Request: &fsmpb.Request{Key: id.Key, Path: id.Path, Digest: id.Digest, UntilMs: all.Request.UntilMs},
		Attempt: 1, Outcome: all.Outcome.Writes[i], GoneMs: all.GoneMs,
	}
	if !bytes.Equal(was, asked) {
		r.Request.Digest = was // which is not what is asked now
	}
	return r
}
