package trunk

import (
	"context"
	"io"
	"sync"
	"time"

	"fencepost/httpapi/internal/multiplex"
)

// A link is the follower's side of one trunk. This file keeps track of its requests, and wire.go uses its connection.
type link struct {
	transport   *Transport
	credentials any                // those with which it was opened
	life        context.Context    // is cancelled when the link ends
	close       context.CancelFunc // cancels life
	turn        chan struct{}      // a lock that waits get in the order of their arrival; run has it during the opening
	outbox      multiplex.Outbox

	mu           sync.Mutex // guards what follows
	conn         io.Writer  // nil until the link is open; never changes afterwards
	retired      bool       // the Transport has replaced the link, which ends with its last request
	replaceAt    time.Time  // when the Transport should open another trunk; zero if no time is set
	lastID       uint64
	writtenID    uint64          // no request with a greater id has left
	calls        map[uint64]call // the unanswered requests, by id, even if their callers have left
	units        int64           // the sum of their units
	recentFrames int             // how many have arrived since the last check of monitor
	silentChecks int             // the checks of monitor since the leader last showed that it reads the trunk
}

type call struct {
	units int64
	reply chan reply // has a buffer of one
}

// A reply is what the leader has sent for a request, or what takes its place.
type reply struct {
	kind    kind
	payload string
}

func newLink(t *Transport, credentials any) *link {
	l := &link{transport: t, credentials: credentials, turn: make(chan struct{}, 1), calls: map[uint64]call{}}
	l.life, l.close = context.WithCancel(context.Background())
	l.turn <- struct{}{}
	return l
}

// isDue reports whether the link should be replaced.
func (l *link) isDue() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.replaceAt.IsZero() && !time.Now().Before(l.replaceAt)
}

// send sends a request, and waits for the reply. If ctx is done first, it cancels the request.
func (l *link) send(ctx context.Context, request frame) reply {
	replies := l.start(ctx, request)
	if replies == nil {
		return reply{kind: kindDeclined}
	}
	select {
	case r := <-replies:
		return r
	case <-ctx.Done():
		l.outbox.Add(newFrame(nil, kindCancel, request.id()), 1)
		go l.flush() // without the pause of queue, because the leader may be about to grant a lease
		return reply{kind: kindAborted}
	}
}

// start gives a request its id, and queues it. It returns nil if the link is not open or has no room, or ctx is done.
// Only waits stay for the opening, unless the last one has failed: each would occupy a plain connection for long.
func (l *link) start(ctx context.Context, request frame) <-chan reply {
	if l.transport.Traffic == Waits && !l.transport.failed.Load() {
		select {
		case l.turn <- struct{}{}:
			defer func() { <-l.turn }()
		case <-ctx.Done():
		}
	}
	c := call{units: multiplex.Units(request), reply: make(chan reply, 1)}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil || l.life.Err() != nil || ctx.Err() != nil || l.units+c.units > MaxUnits[l.transport.Traffic] {
		return nil
	}
	l.lastID++
	request.setID(l.lastID)
	l.calls[l.lastID] = c
	l.units += c.units
	l.queue(request)
	if l.transport.Traffic == Waits && l.lastID%waitsPerPing == 0 {
		l.queue(newFrame(nil, kindPing, 0))
	}
	return c.reply
}

// receive handles a frame from the leader.
func (l *link) receive(f frame) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.finish(f.id(), reply{f.kind(), string(f.payload())})
	// A wait can be answered minutes after the leader has read it, which shows nothing about the way there. But a pong
	// may be queued behind a burst of such answers.
	l.recentFrames++
	if f.kind() == kindPong || l.transport.Traffic != Waits || l.recentFrames > waitsPerPing {
		l.silentChecks = 0
	}
}

// finish ends the call with this id, if there is one. The caller holds the lock.
func (l *link) finish(id uint64, r reply) {
	if c, ok := l.calls[id]; ok {
		c.reply <- r
		l.units -= c.units
		delete(l.calls, id)
	}
	if l.retired && len(l.calls) == 0 {
		l.close()
	}
}

// retire ends the link as soon as it has no calls. l may be nil.
func (l *link) retire() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retired = true
	if len(l.calls) == 0 {
		l.close()
	}
}

// end ends the link. Its calls get a reply of kind k, unless they have never left. The Transport replaces the link
// after the pause.
func (l *link) end(k kind, pause time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.close()
	l.replaceAt = time.Now().Add(pause)
	for id := range l.calls {
		if id > l.writtenID {
			l.finish(id, reply{kind: kindDeclined})
		} else {
			l.finish(id, reply{kind: k})
		}
	}
}
