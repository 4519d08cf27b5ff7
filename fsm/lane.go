package fsm

import (
	"slices"
	"strconv"
	"strings"

	"fencepost/fsm/fsmpb"
)

// A lane is a series of requests of which a client has one in flight at a time, like a client session
// in Ongaro's Raft thesis (6.3). The client begins the next only when it no longer needs the outcome
// of the last. So a lane has one record, of its latest request, and refuses earlier ones (P11).
//
// The Idempotency-Key names the lane and a sequence number, as wire.Lane writes them:
//
//	<lane, 16 bytes>.lane-<sequence>.<anything>.fencepost-until-<time, or 0>
//
// Where a lane can't take a request, it gets a record of its own, as it does in format 1.
const (
	laneBytes = 16
	laneMark  = ".lane-"
	// laneStepMS is what the time at which a lane leaves is rounded up to. So few of its requests move it among those that leave.
	laneStepMS = 10_000
)

// sequenceOf is the number of a key in its lane; 0: it names no lane.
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

// laneKey is where the record of a key's lane is kept. No request has the path "lane".
func laneKey(principal, key string) shortKey {
	return shorten(key[:min(laneBytes, len(key))] + "\x00lane\x00" + principal)
}

// NamesLane says whether a request of the command has the key of a lane. Only then does
// Command.OpenLanes make a difference.
func NamesLane(c *fsmpb.Command) bool {
	namesLane := func(r *fsmpb.Request) bool { return sequenceOf(r.GetKey()) != 0 }
	return namesLane(c.GetAcquire().GetRequest()) || namesLane(c.GetRelease().GetRequest()) ||
		namesLane(c.GetCancel().GetRequest()) || namesLane(c.GetWrite().GetRequest()) ||
		namesLane(c.GetDeletePrefix().GetRequest()) || namesLane(c.GetUnblock().GetRequest()) || namesLane(c.GetBackupSaved().GetRequest()) ||
		slices.ContainsFunc(c.GetWrites().GetWrites(), func(w *fsmpb.Write) bool { return namesLane(w.GetRequest()) }) ||
		slices.ContainsFunc(c.GetReleases().GetReleases(), func(r *fsmpb.Release) bool { return namesLane(r.GetRequest()) })
}

// lane is what the state has for the lane that a request names.
type lane struct {
	sequence uint64   // of that request; 0: it names no lane
	key      shortKey // of the lane's record
	latest   request  // that record; "": the lane is not open
}

func (s *State) laneOf(principal string, id *fsmpb.Request) (l lane) {
	if l.sequence = sequenceOf(id.GetKey()); l.sequence != 0 {
		l.key = laneKey(principal, id.Key)
		l.latest, _ = s.requests.Get(l.key)
	}
	return l
}

// record is that of the request, if it is the latest of its lane; else nil.
func (l lane) record(id *fsmpb.Request) *fsmpb.RequestRecord {
	if l.latest == "" || l.latest.sequence() != l.sequence {
		return nil
	}
	if r := l.latest.record(); r.Request.Key == id.Key && r.Request.Path == id.Path {
		return r
	}
	return nil
}

// passed says that the lane has gone on to a later request.
func (l lane) passed() bool { return l.latest != "" && l.latest.sequence() > l.sequence }

// canReplaceLatest reports whether the request may replace the lane's record. The lane must be open, the request must
// have a greater sequence number than the recorded one, and the recorded request must not be waiting in a queue. A
// waiter's goneMS is always 0, so only such a record has to be unpacked to check that.
//
// A waiter can't be replaced because it needs its record. Only a client that breaks the rules of lanes sends a new
// request while the last one waits.
func (l lane) canReplaceLatest() bool {
	return l.latest != "" && l.latest.sequence() < l.sequence &&
		(l.latest.goneMS() != 0 || l.latest.record().Outcome.Code != fsmpb.Code_CODE_QUEUED)
}

// enterLane makes a new record that of its request's lane, if it can be. It returns where to keep it.
func (s *State) enterLane(r *fsmpb.RequestRecord) shortKey {
	switch l := s.laneOf(r.Principal, r.Request); {
	case l.canReplaceLatest():
		// The lane refuses the earlier requests for as long as their own records would have stayed.
		if r.KeepUntilMs = l.latest.goneMS(); r.KeepUntilMs == 0 {
			r.KeepUntilMs = max(l.latest.record().KeepUntilMs, s.clockMS+KeepRequestMS)
		}
		r.Sequence = l.sequence
		return l.key
	case l.sequence != 0 && l.latest == "" && s.openLanes:
		r.Sequence = l.sequence
		return l.key
	}
	return requestKey(r.Principal, r.Request)
}

// laneGoneMS is when the record of a lane leaves, given when that of its latest request would.
func laneGoneMS(r *fsmpb.RequestRecord) uint64 {
	return (max(r.GoneMs, r.KeepUntilMs) + laneStepMS - 1) / laneStepMS * laneStepMS
}

// HasLane says that the request needs no room among the remembered ones: its lane has a record
// that it replaces, or that refuses it.
func (s *State) HasLane(principal string, id *fsmpb.Request) bool {
	l := s.laneOf(principal, id)
	return l.canReplaceLatest() || l.passed()
}
