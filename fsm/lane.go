package fsm

import (
	"slices"
	"strconv"
	"strings"

	"fencepost/fsm/fsmpb"
)

// A lane is a series of requests of which a client has one in flight at a time, like a client session in Ongaro's Raft
// thesis (6.3). The client begins the next request only when it no longer needs the outcome of the last. So the state
// keeps one record for the whole lane, that of its latest request, and refuses earlier requests (P11). A lane is open
// while it has that record.
//
// Each request's idempotency key has the name of its lane and a sequence number. Clients write it in this form:
//
//	<lane, 16 bytes>.lane-<sequence>.<anything>.fencepost-until-<time, or 0>
//
// A request that can't be stored in its lane (see enterLane) gets a record of its own. So does every request in log
// format 1, which has no lanes.
//
// A record's goneMS, or GoneMs, is the cluster time at which it is forgotten. That is 0 for an acquire that is
// remembered for as long as it waits or holds its lease.
const (
	laneBytes = 16 // the length of a lane's name
	laneMark  = ".lane-"
	// The time at which a lane is forgotten is rounded up to a multiple of laneStepMS. So most of its requests leave
	// that time unchanged, and the record need not be moved in the index that sorts the records by that time.
	laneStepMS = 10_000
)

// sequenceOf returns the sequence number in an idempotency key, or 0 if the key names no lane.
func sequenceOf(key string) uint64 {
	rest, ok := strings.CutPrefix(key[min(laneBytes, len(key)):], laneMark)
	if !ok {
		return 0
	}
	number, rest, _ := strings.Cut(rest, ".")
	sequence, err := strconv.ParseUint(number, 10, 64)
	if err != nil || !strings.Contains(rest, ServerKeyMark) {
		return 0
	}
	return sequence
}

// laneKey returns the request key under which a lane's record is filed, given the idempotency key of one of its
// requests. An ordinary request key joins an idempotency key, a path and a principal. Here the lane's name takes the
// place of the idempotency key, and "lane" that of the path. No request has that path, so the two kinds can't collide.
func laneKey(principal, key string) shortKey {
	return compressKey(key[:min(laneBytes, len(key))] + "\x00lane\x00" + principal)
}

// NamesLane reports whether any request in the command has an idempotency key that names a lane. Only then does
// Command.OpenLanes, which allows requests to open lanes, make a difference.
func NamesLane(c *fsmpb.Command) bool {
	namesLane := func(r *fsmpb.Request) bool { return sequenceOf(r.GetKey()) != 0 }
	return namesLane(c.GetAcquire().GetRequest()) || namesLane(c.GetRelease().GetRequest()) ||
		namesLane(c.GetCancel().GetRequest()) || namesLane(c.GetWrite().GetRequest()) ||
		namesLane(c.GetDeletePrefix().GetRequest()) || namesLane(c.GetUnblock().GetRequest()) || namesLane(c.GetBackupSaved().GetRequest()) ||
		slices.ContainsFunc(c.GetWrites().GetWrites(), func(w *fsmpb.Write) bool { return namesLane(w.GetRequest()) }) ||
		slices.ContainsFunc(c.GetReleases().GetReleases(), func(r *fsmpb.Release) bool { return namesLane(r.GetRequest()) })
}

// A lane is the result of looking up the lane that one request names.
type lane struct {
	sequence uint64        // the request's sequence number; 0 if it names no lane
	key      shortKey      // the request key of the lane's record
	latest   packedRequest // the lane's record; "" if the lane is not open
}

func (s *State) laneOf(principal string, id *fsmpb.Request) (l lane) {
	l.sequence = sequenceOf(id.GetKey())
	if l.sequence != 0 {
		l.key = laneKey(principal, id.Key)
		l.latest, _ = s.requests.Get(l.key)
	}
	return l
}

// recordOf returns the lane's record, unpacked, if the lane's latest request is the one that id identifies. Otherwise
// it returns nil.
func (l lane) recordOf(id *fsmpb.Request) *fsmpb.RequestRecord {
	if l.latest == "" || l.latest.sequence() != l.sequence {
		return nil
	}
	if r := l.latest.unpack(); r.Request.Key == id.Key && r.Request.Path == id.Path {
		return r
	}
	return nil
}

// hasMovedOn reports whether the lane has already moved on to a later request.
func (l lane) hasMovedOn() bool { return l.latest != "" && l.latest.sequence() > l.sequence }

// canReplaceLatest reports whether the request may replace the lane's record. The lane must be open, the request must
// have a greater sequence number than the recorded one, and the recorded request must not be waiting in a queue. A
// waiter's goneMS is always 0, so only such a record has to be unpacked to check that.
//
// A waiter can't be replaced because it needs its record. Only a client that breaks the rules of lanes sends a new
// request while the last one waits.
func (l lane) canReplaceLatest() bool {
	return l.latest != "" && l.latest.sequence() < l.sequence &&
		(l.latest.goneMS() != 0 || l.latest.unpack().Outcome.Code != fsmpb.Code_CODE_QUEUED)
}

// enterLane returns the request key under which to store a new record. If the request can replace its lane's record, or
// may open its lane, enterLane turns r into the lane's record and returns the lane's key. Otherwise it returns the
// request's own key.
func (s *State) enterLane(r *fsmpb.RequestRecord) shortKey {
	switch l := s.laneOf(r.Principal, r.Request); {
	case l.canReplaceLatest():
		// Keep the lane for as long as the replaced request would have been remembered, so that a late retry of that
		// request is refused instead of being applied again. If that request had no such time yet (0), use the usual
		// retention (KeepRequestMS) from now, or the lane's earlier KeepUntilMs if that is later.
		r.KeepUntilMs = l.latest.goneMS()
		if r.KeepUntilMs == 0 {
			r.KeepUntilMs = max(l.latest.unpack().KeepUntilMs, s.clockMS+KeepRequestMS)
		}
		r.Sequence = l.sequence
		return l.key
	// The request names a lane that is not open, and the command that is being applied allows opening lanes.
	case l.sequence != 0 && l.latest == "" && s.openLanes:
		r.Sequence = l.sequence
		return l.key
	}
	return requestKey(r.Principal, r.Request)
}

// laneGoneMS returns when to forget a lane: not before its latest request would be forgotten (GoneMs), nor before the
// earlier ones would (KeepUntilMs). The result is rounded up to a multiple of laneStepMS.
func laneGoneMS(r *fsmpb.RequestRecord) uint64 {
	return (max(r.GoneMs, r.KeepUntilMs) + laneStepMS - 1) / laneStepMS * laneStepMS
}

// HasLane reports whether the request's lane guarantees that the request adds no record to the state. That is so if the
// request would replace the lane's record, or would be refused because the lane has moved on. The leader lets such a
// request through even when the quota of remembered requests is used up.
func (s *State) HasLane(principal string, id *fsmpb.Request) bool {
	l := s.laneOf(principal, id)
	return l.canReplaceLatest() || l.hasMovedOn()
}
