package httpapi

import (
	"strconv"

	"fencepost/fsm"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// eventKinds is a set of what a watch may be narrowed to; 0: everything.
type eventKinds uint8

const (
	leaseEvents eventKinds = 1 << iota
	keyEvents
	refusals
)

func eventKindsOf(name string) (eventKinds, bool) {
	switch wire.CanonicalWatchKind(name) {
	case wire.WatchLease:
		return leaseEvents, true
	case wire.WatchKV:
		return keyEvents, true
	case wire.WatchRefused:
		return refusals, true
	}
	return 0, false
}

// kindsOf an event is the set that it is in. What concerns everything, such as
// a restore, is in all.
func kindsOf(k fsm.EventKind) eventKinds {
	switch k {
	case fsm.EventGranted, fsm.EventRenewed, fsm.EventQueued, fsm.EventDequeued, fsm.EventReleased, fsm.EventExpired:
		return leaseEvents
	case fsm.EventPut, fsm.EventDeleted, fsm.EventFenced, fsm.EventMoved:
		return keyEvents
	case fsm.EventRefused:
		return refusals
	}
	return leaseEvents | keyEvents | refusals
}

// appendEvent writes one event of a stream. The last one of its entry carries
// the id, so that a resume repeats an entry whole or not at all.
func (s *stream) appendEvent(e *fsm.Event, at string, last bool) {
	s.event = eventDocument(e)
	s.event.Time = at
	s.appendMessage(string(e.Kind), &s.event)
	if last {
		s.b = append(strconv.AppendUint(append(s.b, "id: "...), e.Index, 10), '\n')
	}
	s.b = append(s.b, '\n')
}

// appendMessage writes the name of an event and its document.
func (s *stream) appendMessage(kind string, document any) {
	s.b = append(append(append(s.b, "event: "...), kind...), "\ndata: "...)
	s.b = append(s.x.encoder.Append(s.b, document), '\n')
}

// appendPosition writes a line that moves the reader on without an event.
func appendPosition(b []byte, index uint64) []byte {
	return append(strconv.AppendUint(append(b, "id: "...), index, 10), "\n\n"...)
}

// appendCompacted writes the last event of a watch that was overtaken.
func (s *stream) appendCompacted(oldest uint64) {
	s.appendMessage(wire.EventCompacted, &wire.Compacted{Code: wire.CodeCompacted, Reached: s.watcher.Reached(), Oldest: oldest})
	s.b = append(s.b, '\n')
}

// eventDocument is an event as watchers are told of it.
func eventDocument(e *fsm.Event) wire.Event {
	d := wire.Event{
		Index: e.Index, Kind: string(e.Kind), Holder: e.Holder, Token: e.Token, PreviousHolder: e.PreviousHolder, PreviousToken: e.PreviousToken,
		Ticket: e.Ticket, Slots: e.Slots, Take: e.Take, TTLMS: e.TTLMS, GraceMS: e.GraceMS, QueueLength: uint64(max(0, e.QueueLength)), Metadata: service.Metadata(e.Metadata),
		Lease: e.Lease, Watermark: e.Watermark, Version: e.Version, Reason: service.ReasonOf(e.Reason), Principal: e.Principal,
	}
	switch kindsOf(e.Kind) {
	case leaseEvents:
		d.Name = e.Name
	case keyEvents:
		d.Key = e.Name
	case refusals:
		d.Key = e.Name
		if d.Reason == "" {
			d.Reason = string(wire.CodeTokenNotIssued)
		}
	}
	if e.Kind == fsm.EventPut { // by definition
		d.Version = e.Index
	}
	return d
}
