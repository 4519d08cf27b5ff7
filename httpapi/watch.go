package httpapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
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

// This file serves watches, as server-sent events. A watch's "position" is the log index up to which it has sent all
// events. It is sent in "id:" lines, and a client that reconnects passes the last one back as Last-Event-ID.
//
// Events come from the node's "feed", a ring buffer of recent ones, through a feed.Watcher. The watcher's Reached is
// the index up to which it has read. If the feed has dropped events that the watcher has yet to read, the watcher
// returns a CompactedError.

const (
	// watchHeartbeat is how often a watch without events sends its position, as a heartbeat.
	watchHeartbeat = 10 * time.Second
	// watchWriteBound is how long writing one chunk may block. After that, the client is disconnected.
	watchWriteBound = 10 * time.Second
	// watchChunkBytes is about how many bytes are written at a time.
	watchChunkBytes = 8 << 10
	// watchIdleBytes is the largest buffer that a watch keeps while it waits for events.
	watchIdleBytes = 1 << 10
	// watchSendBuffer is the size of the kernel's send buffer for a watch, in bytes. By default, the kernel would
	// buffer megabytes for each client that has stopped reading.
	watchSendBuffer = 128 << 10
	// maxWatchAhead is how far beyond the cluster's index a watch may begin. A node is never that far ahead of its
	// leader, and the indexes of two clusters are never that close, because they begin at the time.
	maxWatchAhead = 1 << 20
	// watchRetryLine tells browsers after how many milliseconds to reconnect.
	watchRetryLine = "retry: 1000\n"
)

// watchQuery holds the query parameters that only watches have.
type watchQuery struct {
	kinds    feed.Kinds // the events that the parameter kind names; 0 if it is not given
	from     uint64     // the first index to send; 0 if not given
	renewals bool       // whether to include renewals
	follow   bool       // whether to wait for new events; if false, the watch ends after the past ones
}

// watches has the handlers of /v1/watch and /v1/mirror.
type watches struct {
	node      Node
	forwarder *forward.Forwarder
	log       hclog.Logger
}

// watch sends the events that this node has applied, whether or not it is the leader (P13). Only a node that is cut
// off from the leader, and so gets no events, forwards the watch.
func (ws watches) watch(x *exchange) error {
	params := &x.query.watch
	// Last-Event-ID overrides the parameter from, because a browser that reconnects repeats its original URL.
	if given := x.r.Header["Last-Event-Id"]; len(given) > 0 {
		n, ok := document.WholeNumber(given[0])
		params.from = n + 1
		// The header must be a number, occur once, and be below the greatest possible index, after which none follows.
		if !ok || len(given) > 1 || n == fsm.MaxToken {
			return problem.Invalid(wire.HeaderLastEventID, "must be one index")
		}
	}
	if err := x.admitLongLived(); err != nil {
		return err
	}
	request := x.forwarding()
	// A forwarded watch calls Begin to start the answer, and to get the writer for the events.
	request.Begin = func() io.Writer { beginWatch(x); return forwardedWatch{x, x.caller.StillWatches} }
	if handled, err := ws.forwarder.ForwardIfCutOff(&x.w, request); handled {
		return err
	}
	mustBeCurrent := !params.follow // so that no past event is missing
	beginsAtTime := params.from == 0 && !x.query.since.IsZero()
	beginsFarAhead := func() bool { return params.from > x.status.Index+maxWatchAhead }
	if mustBeCurrent || beginsAtTime || beginsFarAhead() { // this node may not have applied a jump yet
		if err := ws.forwarder.CatchUp(request); err != nil {
			return err
		}
		x.status = request.Status // CatchUp has refreshed it
		x.setIndex(x.status.Index)
	}
	selection := feed.Selection{Prefix: x.query.prefix, Kinds: cmp.Or(params.kinds, feed.All)}
	if !params.renewals {
		selection.Kinds &^= feed.Renewals
	}
	renewals := selection.Kinds&feed.Renewals != 0
	if beginsFarAhead() {
		return ws.refuseForeignPosition(renewals)
	}
	gap, err := ws.seek(x, renewals)
	if err != nil {
		return err
	}
	watcher, err := ws.node.Watch(params.from, selection)
	if err != nil {
		return err
	}
	defer watcher.Close()
	if params.from == 0 {
		// The watch begins now, so put the current index into the answer's header. A client that reads the state at
		// this index or later misses no change.
		x.setIndex(watcher.Reached())
	}
	beginWatch(x)
	if x.r.Method == http.MethodHead {
		return nil
	}
	s := &watchStream{x: x, selection: selection, watcher: watcher}
	if gap != nil {
		s.appendMessage(gap.Kind, gap)
		s.buf = append(s.buf, '\n')
	}
	if err := s.run(x.r.Context()); err != nil {
		ws.log.Debug("a watch has ended", "request_id", x.id, "reached", watcher.Reached(), "error", err)
		// A watch of past events that has failed must not look complete, so abort its connection. That is not needed
		// after a CompactedError, because the last event has told the client that events are missing.
		if _, compacted := errors.AsType[*feed.CompactedError](err); !params.follow && !compacted {
			panic(http.ErrAbortHandler)
		}
	}
	return nil
}

// refuseForeignPosition refuses a watch that comes from a cluster with greater indexes, such as an empty one that ran
// here while the data was not mounted. It would otherwise wait for that index, and silently miss all events.
func (ws watches) refuseForeignPosition(renewals bool) error {
	oldest, _, _ := ws.node.EventsSince(time.Time{}, renewals)
	return &problem.Error{
		Code: wire.CodeCompacted, Oldest: oldest,
		Detail: "this cluster is far from that index, which must be another cluster's: list again, and watch from that answer's Fencepost-Index + 1",
	}
}

// seek converts the time in the query parameter "since" to an index, and stores it in x.query.watch.from, unless that
// is set already. If events after that time may have been dropped, it returns a gap event that tells the client so,
// and otherwise nil.
func (ws watches) seek(x *exchange, renewals bool) (gap *wire.Event, err error) {
	if x.query.since.IsZero() || x.query.watch.from != 0 {
		return nil, nil
	}
	// If events may be missing, kept is the time after which all are still there, or zero if that is unknown.
	from, kept, complete := ws.node.EventsSince(x.query.since, renewals)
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

// beginWatch writes the header of a watch's answer, and prepares the connection to stay open.
func beginWatch(x *exchange) {
	h := x.w.Header()
	h["Content-Type"] = []string{wire.ContentTypeEvents}
	h["X-Accel-Buffering"] = []string{"no"} // asks proxies to pass on each event immediately
	h["Connection"] = []string{"close"}     // don't reuse the connection: its send buffer is changed below
	x.w.WriteHeader(http.StatusOK)
	x.w.began = time.Now() // the metrics time the request up to here
	// With the default buffer, a client that has stopped reading would be noticed late, and thousands of them would
	// cost much memory.
	if c, ok := x.ticket.Conn.(interface{ SetWriteBuffer(bytes int) error }); ok {
		_ = c.SetWriteBuffer(watchSendBuffer) // the watch works even if this fails
	}
	x.ticket.FreeSlot()                // an open watch needs no admission slot
	x.w.pieceTimeout = watchWriteBound // the timeout of each write from now on
}

var errWatchRevoked = errors.New("the permission was taken away")

// forwardedWatch is the writer for a watch or a mirror that this node has forwarded. It flushes the other node's events to the
// client immediately. Before each write it checks that the caller may still watch: only this node knows the caller's
// auth token, and so whether it has been replaced.
type forwardedWatch struct {
	x            *exchange
	stillAllowed func(prefix string) bool
}

func (f forwardedWatch) Write(b []byte) (int, error) {
	if !f.stillAllowed(f.x.query.prefix) {
		return 0, errWatchRevoked
	}
	n, err := f.x.w.Write(b)
	if err != nil {
		return n, err
	}
	return n, http.NewResponseController(&f.x.w).Flush()
}

// A watchStream sends the events of one watch to its client.
type watchStream struct {
	x         *exchange
	selection feed.Selection
	watcher   *feed.Watcher
	buf       []byte     // output that has not been written yet
	event     wire.Event // the event that is being encoded
	lastWrite time.Time  // when buf was last written to the client
}

// run sends events until the client disconnects, reads too slowly or loses its permission, or the node ends the
// watch. With follow=false, it returns nil once it has sent all past events.
func (s *watchStream) run(ctx context.Context) error {
	// Send the position first. A client that is disconnected before its first event then resumes from here, and not
	// from the later time at which it reconnects.
	s.buf = appendPosition(append(s.buf, watchRetryLine...), s.watcher.Reached())
	for {
		if err := s.flush(); err != nil {
			return err
		}
		// Wait for events until the next heartbeat is due. A watch of past events doesn't wait.
		timeout := max(0, watchHeartbeat-time.Since(s.lastWrite))
		if !s.x.query.watch.follow {
			timeout = 0
		}
		entries, err := s.watcher.Next(ctx, timeout)
		// Thousands of watches that wake together would starve Raft of processor time. The feed already staggers the
		// watches that it wakes for an event. A watch that woke for an error, or to send its own heartbeat, waits in
		// Pass, which lets only a few through at a time.
		if err != nil || time.Since(s.lastWrite) >= watchHeartbeat {
			s.x.ticket.Control.Watches.Pass()
		}
		if err != nil {
			return s.end(err)
		}
		if !s.x.caller.StillWatches(s.x.query.prefix) {
			return errWatchRevoked
		}
		for _, e := range entries {
			if err := s.appendEntry(&e); err != nil {
				return err
			}
		}
		// A watch of past events is complete once it has reached the index that the node had applied at its start.
		if !s.x.query.watch.follow && s.watcher.Reached() >= s.x.status.Index {
			s.buf = appendPosition(s.buf, s.watcher.Reached())
			return s.flush()
		}
		if len(s.buf) == 0 && time.Since(s.lastWrite) >= watchHeartbeat {
			s.buf = appendPosition(s.buf, s.watcher.Reached())
		}
	}
}

// appendEntry appends the events of one log entry that the watch shows, and writes out each full chunk.
func (s *watchStream) appendEntry(e *feed.Entry) error {
	events := e.Events
	// Find the last event that will be sent, because it carries the position.
	last := len(events) - 1
	for last >= 0 && !s.shows(&events[last]) {
		last--
	}
	timestamp := ""
	if last >= 0 && !e.Time.IsZero() {
		timestamp = e.Time.UTC().Format(wire.TimeFormat)
	}
	for i := range last + 1 {
		if !s.shows(&events[i]) {
			continue
		}
		s.appendEvent(&events[i], timestamp, i == last)
		if len(s.buf) >= watchChunkBytes {
			if err := s.write(); err != nil {
				return err
			}
		}
	}
	return nil
}

// shows reports whether the watch's query selects an event, and the caller may see it.
func (s *watchStream) shows(e *fsm.Event) bool {
	if !s.selection.Selects(e) {
		return false
	}
	// The caller may watch the prefix. But the keys that store a Terraform state need a permission for that state's
	// name, so their events may still be hidden.
	switch feed.KindOf(e.Kind) {
	case feed.Values, feed.Fences:
		return !s.x.caller.KeyHidden(access.Watch, e.Name)
	case feed.Refusals:
		refusal := eventDocument(e)
		return !s.x.caller.RefusalHidden(&refusal)
	}
	return true
}

// end tells the client why the watch ends, in two cases: events were dropped, or the client should resume at another
// node. It returns the error why, joined with any error from writing.
func (s *watchStream) end(why error) error {
	var compacted *feed.CompactedError
	switch {
	case errors.As(why, &compacted):
		s.appendMessage(wire.EventCompacted, &wire.Compacted{Code: wire.CodeCompacted, Reached: s.watcher.Reached(), Oldest: compacted.Oldest})
		s.buf = append(s.buf, '\n')
	case errors.Is(why, cluster.ErrNoLeader), errors.Is(why, cluster.ErrShuttingDown):
		// In server-sent events, a line that begins with a colon is a comment.
		s.buf = append(append(append(s.buf, ": "...), why.Error()...), "; resume at another node\n\n"...)
	}
	return errors.Join(why, s.flush())
}

// flush writes the buffered output, and flushes it to the network.
func (s *watchStream) flush() error {
	if len(s.buf) == 0 {
		return nil
	}
	if err := s.write(); err != nil {
		return err
	}
	if cap(s.buf) > watchIdleBytes {
		s.buf = nil
	}
	return http.NewResponseController(&s.x.w).Flush()
}

func (s *watchStream) write() error {
	_, err := s.x.w.Write(s.buf)
	s.buf, s.lastWrite = s.buf[:0], time.Now()
	return err
}

// parseKind returns the events that a value of the parameter kind stands for, or 0 if the value is unknown.
func parseKind(name string) feed.Kinds {
	return map[string]feed.Kinds{
		wire.WatchLease: feed.Holders | feed.Queues | feed.Renewals, wire.WatchKV: feed.Values | feed.Fences, wire.WatchRefused: feed.Refusals,
	}[name]
}

// appendEvent appends one event. Only the last event of a log entry carries the position, so a client that resumes
// gets either all events of that entry again, or none.
func (s *watchStream) appendEvent(e *fsm.Event, timestamp string, lastOfEntry bool) {
	s.event = eventDocument(e)
	s.event.Time = timestamp
	if e.Kind == fsm.EventRefused {
		s.x.caller.Redact(&s.event)
	}
	s.appendMessage(string(e.Kind), &s.event)
	if lastOfEntry {
		s.buf = append(strconv.AppendUint(append(s.buf, "id: "...), e.Index, 10), '\n')
	}
	s.buf = append(s.buf, '\n')
}

// appendMessage appends the "event:" and "data:" lines of a server-sent event, without the blank line that ends it.
func (s *watchStream) appendMessage(kind string, document any) {
	s.buf = append(append(append(s.buf, "event: "...), kind...), "\ndata: "...)
	s.buf = append(s.x.encoder.Append(s.buf, document), '\n')
}

// appendPosition appends a message that advances the client's position without an event.
func appendPosition(b []byte, index uint64) []byte {
	return append(strconv.AppendUint(append(b, "id: "...), index, 10), "\n\n"...)
}

// eventDocument converts an event of the state machine to its JSON form.
func eventDocument(e *fsm.Event) wire.Event {
	doc := wire.Event{
		Index: e.Index, Kind: string(e.Kind), Holder: e.Holder, Token: e.Token, PreviousHolder: e.PreviousHolder, PreviousToken: e.PreviousToken,
		Ticket: e.Ticket, Slots: e.Slots, Take: e.Take, TTLMS: e.TTLMS, GraceMS: e.GraceMS, QueueLength: uint64(max(0, e.QueueLength)), Metadata: service.Metadata(e.Metadata),
		Lease: e.Lease, Watermark: e.Watermark, Version: e.Version, Reason: service.ReasonOf(e.Reason), Principal: e.Principal,
	}
	switch feed.KindOf(e.Kind) {
	case feed.Holders, feed.Queues, feed.Renewals:
		doc.Name = e.Name
	case feed.Values, feed.Fences:
		doc.Key = e.Name
	case feed.Refusals:
		// The refusal of a token that was never issued has no reason, so its error code stands in.
		doc.Key, doc.Reason = e.Name, cmp.Or(doc.Reason, string(wire.CodeTokenNotIssued))
		if w := e.Writer; w != nil { // what is known about the lease of the client whose write was refused
			doc.WriterLease, doc.CurrentHolder, doc.CurrentToken = w.Lease, w.CurrentHolder, w.CurrentToken
		}
	}
	if e.Kind == fsm.EventPut { // a value's version is the index of the entry that wrote it
		doc.Version = e.Index
	}
	return doc
}
