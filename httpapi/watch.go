package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"fencepost/cluster"
	"fencepost/cluster/feed"
	"fencepost/fsm"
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
	// eventTime is RFC 3339 with milliseconds.
	eventTime = "2006-01-02T15:04:05.000Z07:00"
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

// setWatchParameter takes one parameter that only watches have.
func (x *exchange) setWatchParameter(name, value string) bool {
	q := &x.query.watch
	switch name {
	case "kind":
		for part := range strings.SplitSeq(value, ",") {
			kind, ok := eventKindsOf(part)
			if !ok {
				return x.invalid(name, `must be "lease", "kv" or "refused"`)
			}
			q.kinds |= kind
		}
	case "from":
		n, ok := wholeNumber(value)
		if !ok {
			return x.invalid(name, "must be a whole number from 0 to 2^53-1")
		}
		q.from = max(n, 1) // there is no entry 0
	case "renewals":
		return x.setFlag(name, value, &q.renewals)
	case "follow":
		return x.setFlag(name, value, &q.follow)
	}
	return true
}

// readLastEventID lets Last-Event-ID go before "from": a browser that resumes
// repeats the URL that it had at first.
func (x *exchange) readLastEventID() bool {
	given := x.r.Header["Last-Event-Id"]
	if len(given) == 0 {
		return true
	}
	n, ok := wholeNumber(given[0])
	if !ok || len(given) > 1 || n == fsm.MaxToken {
		return x.invalid(wire.HeaderLastEventID, "must be one index")
	}
	x.query.watch.from = n + 1
	return true
}

func compactedDetail(oldest uint64) string {
	return fmt.Sprintf("events before index %d are not kept any more: list again, and watch from that answer's Fencepost-Index + 1", oldest)
}

// watch answers GET /v1/watch, by this node's own events wherever the leader
// is (P13). Only a node that gets no events forwards it.
func (x *exchange) watch() {
	if !x.readLastEventID() {
		return
	}
	end, ok := x.stay()
	if !ok {
		return
	}
	defer end()
	q := x.query.watch
	if x.elsewhereIfCutOff(!q.follow) || !q.follow && !x.catchUp() {
		return
	}
	w, err := x.h.node.Watch(q.from, q.renewals && (q.kinds == 0 || q.kinds&leaseEvents != 0))
	if err != nil {
		x.failed(err, false)
		return
	}
	defer w.Close()
	if q.from == 0 {
		x.setIndex(w.Reached()) // what is read at this index misses nothing
	}
	if x.beginWatch(); x.r.Method == http.MethodHead {
		return
	}
	s := &stream{x: x, watcher: w, control: http.NewResponseController(&x.w)}
	if err := s.run(x.r.Context()); err != nil {
		x.h.log.Debug("a watch has ended", "request_id", x.id, "reached", w.Reached(), "error", err)
		if _, told := errors.AsType[*feed.CompactedError](err); !q.follow && !told {
			panic(http.ErrAbortHandler) // so that a part of the past does not look like all of it
		}
	}
}

// beginWatch writes the header of a stream of events.
func (x *exchange) beginWatch() {
	h := x.w.Header()
	h["Content-Type"] = []string{wire.ContentTypeEvents}
	h["X-Accel-Buffering"] = []string{"no"} // proxies that know it pass each event on at once
	h["Connection"] = []string{"close"}     // its buffers are not those of an ordinary one
	x.w.WriteHeader(http.StatusOK)
	x.took = time.Since(x.received)
	boundSendBuffer(x.r.Context())
	x.leave()
	x.w.bound = watchWriteBound
}

var errWatchRevoked = errors.New("the permission was taken away")

// forwardedWatch passes another node's events on at once. Only this node knows the caller's token,
// and so whether that was replaced.
type forwardedWatch struct{ x *exchange }

func (f forwardedWatch) Write(b []byte) (int, error) {
	if !f.x.watches() {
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
	control *http.ResponseController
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
		if err != nil {
			return s.end(err)
		}
		if !s.x.watches() {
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
	for last >= 0 && !s.x.query.selects(&events[last]) {
		last--
	}
	at := ""
	if last >= 0 && !e.Time.IsZero() {
		at = e.Time.UTC().Format(eventTime)
	}
	for i := range last + 1 {
		if !s.x.query.selects(&events[i]) {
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

func (q *query) selects(e *fsm.Event) bool {
	kinds := kindsOf(e.Kind)
	all := leaseEvents | keyEvents | refusals
	return (q.watch.kinds == 0 || q.watch.kinds&kinds != 0) && (kinds == all || strings.HasPrefix(e.Name, q.prefix))
}

// end says why the stream ends, if the reader can still be told.
func (s *stream) end(why error) error {
	var compacted *feed.CompactedError
	switch {
	case errors.As(why, &compacted):
		s.appendCompacted(compacted.Oldest)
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
	return s.control.Flush()
}

func (s *stream) write() error {
	_, err := s.x.w.Write(s.b)
	s.b, s.wrote = s.b[:0], time.Now()
	return err
}

// connectionKey finds a request's connection in its context.
type connectionKey struct{}

func withConnection(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, c)
}

// connectionOf is a request's TCP connection, also under TLS; nil in tests that have none.
func connectionOf(ctx context.Context) net.Conn {
	c, _ := ctx.Value(connectionKey{}).(net.Conn)
	if secure, ok := c.(interface{ NetConn() net.Conn }); ok {
		return secure.NetConn()
	}
	return c
}

// boundSendBuffer keeps the kernel from buffering megabytes for a reader that
// has stopped: it would be noticed late, and thousands would be costly.
func boundSendBuffer(ctx context.Context) {
	if c, ok := connectionOf(ctx).(interface{ SetWriteBuffer(bytes int) error }); ok {
		_ = c.SetWriteBuffer(watchSendBuffer) // it works without
	}
}
