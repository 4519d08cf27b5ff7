package trunk

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"fencepost/httpapi/internal/multiplex"
)

// A link is the follower's side of one trunk. This file keeps track of its requests, and wire.go has the goroutines
// that use its connection.
type link struct {
	options     Options
	credentials any                // those with which it was opened: see Options.Credentials
	life        context.Context    // is cancelled when the link ends
	close       context.CancelFunc // cancels life
	outbox      multiplex.Outbox
	mustFlush   chan struct{} // wakes the writing goroutine; has a buffer of one

	mu        sync.Mutex // guards what follows
	conn      io.Writer  // nil until the link is open; never changes afterwards
	retired   bool       // the Transport has replaced the link, which ends as soon as nobody waits for an answer
	replaceAt time.Time  // when the Transport should open another trunk; zero if no time is set
	lastID    uint64
	calls     map[uint64]*call // the unanswered requests, by id
	units     int64            // the sum of their units
	awaited   int              // how many of them a caller still waits for

	silentChecks int // how often check has run since the leader last showed that it reads the trunk
}

// A call is one request on a link.
type call struct {
	unsent    frame // the request, until the link is open
	units     int64
	abandoned bool          // its caller has left
	done      chan struct{} // is closed when answer or err is set
	answer    string
	err       error
}

func newLink(o Options, credentials any) *link {
	l := &link{options: o, credentials: credentials, mustFlush: make(chan struct{}, 1), calls: map[uint64]*call{}}
	l.life, l.close = context.WithCancel(context.Background())
	return l
}

// isDue reports whether the link should be replaced.
func (l *link) isDue() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.replaceAt.IsZero() && !time.Now().Before(l.replaceAt)
}

// takesRequests reports whether a request should use the link. While the link is being opened, short requests are sent
// plainly, which is never slower. Waits stay, to keep their order, and because each would occupy a connection for long.
func (l *link) takesRequests() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.life.Err() == nil && (l.conn != nil || l.options.Traffic == Waits)
}

// send sends a request, and returns the payload of its answer.
func (l *link) send(ctx context.Context, request frame) (string, error) {
	c := l.start(request)
	if c == nil {
		return "", ErrSendPlainly
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		l.abandon(request.id(), ctx.Err())
	}
	return c.answer, c.err
}

// start gives a request its id, and queues it. It returns nil if the link has ended, or has no room.
func (l *link) start(request frame) *call {
	c := &call{units: multiplex.Units(request), done: make(chan struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.life.Err() != nil || l.units+c.units > MaxUnits[l.options.Traffic] {
		return nil
	}
	l.lastID++
	request.setID(l.lastID)
	l.calls[l.lastID] = c
	l.units += c.units
	l.awaited++
	if l.conn != nil {
		l.queue(request)
	} else {
		c.unsent = request
	}
	return c
}

// queue has a frame written. The caller holds the lock, so that frames are written in the order of their causes.
func (l *link) queue(f frame) {
	if l.outbox.Add(f, 1) {
		select {
		case l.mustFlush <- struct{}{}:
		default: // the writing goroutine is about to wake anyway
		}
	}
}

// markOpen sends the requests that have waited for the opening. expires is when the leader's certificate does, or zero.
func (l *link) markOpen(conn io.Writer, expires time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn, l.replaceAt = conn, expires
	for _, id := range slices.Sorted(maps.Keys(l.calls)) {
		l.queue(l.calls[id].unsent)
		l.calls[id].unsent = nil
	}
}

// abandon ends a call whose caller has left because of cause, unless it has just ended. A request that has been sent
// stays counted until the leader answers it, because the leader counts it, too.
func (l *link) abandon(id uint64, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch c := l.calls[id]; {
	case c == nil:
	case l.conn != nil:
		l.queue(newFrame(nil, kindCancel, id))
		go l.flush() // without the pause of the writing goroutine: the leader may be about to grant a lease
		l.tell(c, "", errors.Join(ErrUnanswered, cause))
		c.abandoned = true
	default:
		l.finish(id, "", cause)
	}
}

// receive handles a frame from the leader. It returns an error if the link must end: the one for its calls.
func (l *link) receive(f frame) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch f.kind() {
	case kindAnswer:
		l.finish(f.id(), string(f.payload()), nil)
	case kindDeclined:
		l.finish(f.id(), "", ErrSendPlainly)
	case kindAborted:
		l.finish(f.id(), "", ErrUnanswered)
	case kindPong:
	case kindFarewell:
		return ErrSendPlainly
	default:
		return errors.Join(ErrUnanswered, errMalformed)
	}
	// A wait can be answered minutes after the leader has read it, which shows nothing about the way there.
	if f.kind() == kindPong || l.options.Traffic != Waits {
		l.silentChecks = 0
	}
	return nil
}

// finish forgets a call, if there is one with this id, and gives it its result. The caller holds the lock.
func (l *link) finish(id uint64, answer string, err error) {
	c := l.calls[id]
	if c == nil {
		return
	}
	delete(l.calls, id)
	l.units -= c.units
	if !c.abandoned {
		l.tell(c, answer, err)
	}
}

// tell gives a call its result. The caller holds the lock.
func (l *link) tell(c *call, answer string, err error) {
	c.answer, c.err = answer, err
	close(c.done)
	l.awaited--
	if l.retired && l.awaited == 0 {
		l.close()
	}
}

// retire ends the link as soon as nobody waits for an answer.
func (l *link) retire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retired = true
	if l.awaited == 0 {
		l.close()
	}
}

// end ends the link, and all of its calls with err. It may be called repeatedly.
func (l *link) end(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.close()
	l.replaceAt = time.Now()
	if l.conn == nil {
		l.replaceAt = l.replaceAt.Add(RetryAfter)
	}
	for id := range l.calls {
		l.finish(id, "", err)
	}
}
