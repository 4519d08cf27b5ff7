package httpapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/cluster/feed"
	"fencepost/fsm"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

const (
	// watchBeat is how often a quiet stream carries its position.
	watchBeat = 10 * time.Second
	// watchWriteBound is how long a reader may take to make room for one chunk. A
	// reader that has stopped is cut then.
	watchWriteBound = 10 * time.Second
	// watchChunk is about how many bytes are written at a time.
	watchChunk = 8 << 10
	// watchIdleBytes is the most of its buffer that a quiet stream keeps.
	watchIdleBytes = 1 << 10
	// watchSendBuffer is what the kernel may buffer for one reader, in bytes. Left
	// alone it takes megabytes for each that has stopped.
	watchSendBuffer = 128 << 10
	// watchRetry tells browsers how soon to come back.
	watchRetry = "retry: 1000\n"
)

// watchQuery is what a watch asks for.
type watchQuery struct {
	kinds    eventKinds
	from     uint64 // inclusive; 0: not given
	renewals bool
	follow   bool // do not end with what there is now
}

// watches has the handler of /v1/watch.
type watches struct {
	node      Node
	forwarder *forward.Forwarder
	log       hclog.Logger
}

// watch answers by this node's own events wherever the leader is (P13). Only a node that gets no
// events forwards it.
func (ws watches) watch(x *exchange) error {
	q := &x.query.watch
	if given := x.r.Header["Last-Event-Id"]; len(given) > 0 { // it goes first: a browser that resumes repeats the URL that it had
		n, ok := document.WholeNumber(given[0])
		q.from = n + 1
		if !ok || len(given) > 1 || n == fsm.MaxToken {
			return problem.Invalid(wire.HeaderLastEventID, "must be one index")
		}
	}
	if err := x.stay(); err != nil {
		return err
	}
	elsewhere := x.forwarding()
	elsewhere.Begin = func() io.Writer { beginWatch(x); return forwardedWatch{x} }
	if done, err := ws.forwarder.IfCutOff(&x.w, elsewhere, !q.follow); done {
		return err
	}
	if !q.follow || q.from == 0 && !x.query.since.IsZero() {
		if err := ws.forwarder.CatchUp(elsewhere); err != nil {
			return err
		}
		x.status = elsewhere.Status
		x.setIndex(x.status.Index)
	}
	renewals := q.renewals && (q.kinds == 0 || q.kinds&leaseEvents != 0)
	gap, err := ws.seek(x, renewals)
	if err != nil {
		return err
	}
	w, err := ws.node.Watch(q.from, renewals)
	if err != nil {
		return err
	}
	defer w.Close()
	if q.from == 0 {
		x.setIndex(w.Reached()) // what is read at this index misses nothing
	}
	beginWatch(x)
	if x.r.Method == http.MethodHead {
		return nil
	}
	s := &stream{x: x, watcher: w}
	if gap != nil {
		s.appendMessage(gap.Kind, gap)
		s.b = append(s.b, '\n')
	}
	if err := s.run(x.r.Context()); err != nil {
		ws.log.Debug("a watch has ended", "request_id", x.id, "reached", w.Reached(), "error", err)
		if _, told := errors.AsType[*feed.CompactedError](err); !q.follow && !told {
			panic(http.ErrAbortHandler) // so that a part of the past does not look like all of it
		}
	}
	return nil
}

// seek turns the time that a watch asks for into its first index. gap is the event that says what is gone; nil: nothing.
func (ws watches) seek(x *exchange, renewals bool) (gap *wire.Event, err error) {
	if x.query.since.IsZero() || x.query.watch.from != 0 {
		return nil, nil
	}
	node, ok := ws.node.(interface {
		EventsSince(time.Time, bool) (uint64, time.Time, bool)
	})
	if !ok {
		return nil, problem.Invalid("since", "is not supported by this node")
	}
	from, kept, complete := node.EventsSince(x.query.since, renewals)
	x.query.watch.from = from
	if complete {
		return nil, nil
	}
	gap = &wire.Event{Kind: wire.EventGap, Index: from - 1}
	if !kept.IsZero() {
		gap.Time = kept.UTC().Format(wire.TimeFormat)
	}
	return gap, nil
}

// beginWatch writes the header of a stream of events.
func beginWatch(x *exchange) {
	h := x.w.Header()
	h["Content-Type"] = []string{wire.ContentTypeEvents}
	h["X-Accel-Buffering"] = []string{"no"} // proxies that know it pass each event on at once
	h["Connection"] = []string{"close"}     // its buffers are not those of an ordinary one
	x.w.WriteHeader(http.StatusOK)
	x.w.began = time.Now()
	// Else the kernel buffers megabytes for a reader that has stopped: it would be noticed late, and thousands would be costly.
	if c, ok := x.ticket.Conn.(interface{ SetWriteBuffer(bytes int) error }); ok {
		_ = c.SetWriteBuffer(watchSendBuffer) // it works without
	}
	x.ticket.Leave()
	x.w.bound = watchWriteBound
}

var errWatchRevoked = errors.New("the permission was taken away")

// forwardedWatch passes another node's events on at once. Only this node knows the caller's token,
// and so whether that was replaced.
type forwardedWatch struct{ x *exchange }

func (f forwardedWatch) Write(b []byte) (int, error) {
	if !f.x.caller.StillWatches(f.x.query.prefix) {
		return 0, errWatchRevoked
	}
	n, err := f.x.w.Write(b)
	if err != nil {
		return n, err
	}
	return n, http.NewResponseController(&f.x.w).Flush()
}

// stream is a watch that is being answered.
type stream struct {
	x       *exchange
	watcher *feed.Watcher
	b       []byte
	event   wire.Event // that is being written
	wrote   time.Time  // when the last chunk was
}

// run writes until the reader is gone or too slow, or the watch is ended.
func (s *stream) run(ctx context.Context) error {
	// The position at once: a reader that is cut before its first event resumes
	// from here and not from a later "now".
	s.b = appendPosition(append(s.b, watchRetry...), s.watcher.Reached())
	for {
		if err := s.flush(); err != nil {
			return err
		}
		quiet := max(0, watchBeat-time.Since(s.wrote))
		if !s.x.query.watch.follow {
			quiet = 0
		}
		entries, err := s.watcher.Next(ctx, quiet)
		if err != nil || time.Since(s.wrote) >= watchBeat { // the feed paces only those that it wakes for an event
			s.x.ticket.Control.Watches.Pass()
		}
		if err != nil {
			return s.end(err)
		}
		if !s.x.caller.StillWatches(s.x.query.prefix) {
			return errWatchRevoked
		}
		for _, e := range entries {
			if err := s.entry(&e); err != nil {
				return err
			}
		}
		if !s.x.query.watch.follow && s.watcher.Reached() >= s.x.status.Index {
			s.b = appendPosition(s.b, s.watcher.Reached())
			return s.flush()
		}
		if len(s.b) == 0 && time.Since(s.wrote) >= watchBeat {
			s.b = appendPosition(s.b, s.watcher.Reached())
		}
	}
}

// entry writes those events of an entry that are asked for.
func (s *stream) entry(e *feed.Entry) error {
	events := e.Events
	last := len(events) - 1
	for last >= 0 && !s.shows(&events[last]) {
		last--
	}
	at := ""
	if last >= 0 && !e.Time.IsZero() {
		at = e.Time.UTC().Format(wire.TimeFormat)
	}
	for i := range last + 1 {
		if !s.shows(&events[i]) {
			continue
		}
		s.appendEvent(&events[i], at, i == last)
		if len(s.b) >= watchChunk {
			if err := s.write(); err != nil {
				return err
			}
		}
	}
	return nil
}

// shows says whether the watch asks for an event, and its caller may see it.
func (s *stream) shows(e *fsm.Event) bool {
	if !s.x.query.selects(e) {
		return false
	}
	switch kindsOf(e.Kind) {
	case keyEvents:
		return !s.x.caller.KeyHidden(access.Watch, e.Name)
	case refusals:
		refusal := eventDocument(e)
		return !s.x.caller.RefusalHidden(&refusal)
	}
	return true
}

func (q *query) selects(e *fsm.Event) bool {
	kinds := kindsOf(e.Kind)
	all := leaseEvents | keyEvents | refusals
	named := kinds == all || strings.HasPrefix(e.Name, q.prefix)
	if kinds == refusals && !named {
		named = strings.HasPrefix(e.Lease, q.prefix) || e.Writer != nil && strings.HasPrefix(e.Writer.Lease, q.prefix)
	}
	return named && (q.watch.kinds == 0 || q.watch.kinds&kinds != 0)
}

// end says why the stream ends, if the reader can still be told.
func (s *stream) end(why error) error {
	var compacted *feed.CompactedError
	switch {
	case errors.As(why, &compacted):
		s.appendMessage(wire.EventCompacted, &wire.Compacted{Code: wire.CodeCompacted, Reached: s.watcher.Reached(), Oldest: compacted.Oldest})
		s.b = append(s.b, '\n')
	case errors.Is(why, cluster.ErrNoLeader), errors.Is(why, cluster.ErrShuttingDown):
		s.b = append(append(append(s.b, ": "...), why.Error()...), "; resume at another node\n\n"...)
	}
	return errors.Join(why, s.flush())
}

// flush sends what is there on its way.
func (s *stream) flush() error {
	if len(s.b) == 0 {
		return nil
	}
	if err := s.write(); err != nil {
		return err
	}
	if cap(s.b) > watchIdleBytes {
		s.b = nil
	}
	return http.NewResponseController(&s.x.w).Flush()
}

func (s *stream) write() error {
	_, err := s.x.w.Write(s.b)
	s.b, s.wrote = s.b[:0], time.Now()
	return err
}

// eventKinds is a set of what a watch may be narrowed to; 0: everything.
type eventKinds uint8

const (
	leaseEvents eventKinds = 1 << iota
	keyEvents
	refusals
)

// eventKindsOf is 0 for a name that is none.
func eventKindsOf(name string) eventKinds {
	return map[string]eventKinds{wire.WatchLease: leaseEvents, wire.WatchKV: keyEvents, wire.WatchRefused: refusals}[wire.CanonicalWatchKind(name)]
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
	if e.Kind == fsm.EventRefused {
		s.x.caller.Redact(&s.event)
	}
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
		d.Key, d.Reason = e.Name, cmp.Or(d.Reason, string(wire.CodeTokenNotIssued))
		if w := e.Writer; w != nil {
			d.WriterLease, d.CurrentHolder, d.CurrentToken = w.Lease, w.CurrentHolder, w.CurrentToken
		}
	}
	if e.Kind == fsm.EventPut { // by definition
		d.Version = e.Index
	}
	return d
}
