package trunk

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"runtime"
	"time"
)

// This file opens, reads and writes the connection of a link, and checks that it still works.

const (
	// RetryAfter is how long requests are sent plainly after a trunk could not be opened, as at a leader that knows none.
	RetryAfter = 5 * time.Second
	// pingChecks is for how many checks a ping may stay unanswered. Checks are counted, and not seconds, so that a
	// follower that was paused doesn't blame the leader.
	pingChecks = 5
	// waitsPerPing is after how many waits a ping follows, so that a burst on a slow network doesn't look like a hang.
	waitsPerPing = 16
)

// run opens the trunk at the node with the URL base, and reads it until it ends. The leader ends an unused trunk.
func (l *link) run(base string) {
	frames := l.open(base)
	l.transport.failed.Store(frames == nil)
	<-l.turn
	if frames == nil {
		l.end(kindDeclined, RetryAfter)
		return
	}
	go l.monitor()
	l.end(l.read(frames), 0)
}

// open sets l.conn, and returns the reader of that connection. It returns nil if it fails.
func (l *link) open(base string) *bufio.Reader {
	timeout := time.AfterFunc(l.transport.Timeout, l.close)
	defer timeout.Stop()
	r, err := http.NewRequestWithContext(l.life, http.MethodGet, base+Path+string(l.transport.Traffic), nil)
	if err != nil {
		return nil
	}
	r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {Protocol}}
	l.transport.Sign(r)
	resp, err := l.transport.Plain.RoundTrip(r)
	if err != nil {
		return nil
	}
	conn, upgraded := resp.Body.(io.Writer) // only the body of a 101 can be written
	if !upgraded {
		resp.Body.Close()
		return nil
	}
	context.AfterFunc(l.life, func() { resp.Body.Close() })
	// A proxy might accept the upgrade, and pass no frames. So no request is sent before a ping has been answered.
	frames := bufio.NewReaderSize(resp.Body, MaxAnswerBytes)
	_, _ = conn.Write(newFrame(nil, kindPing, 0)) // after an error, the read fails, too
	if f, err := readFrame(frames); err != nil || f.kind() != kindPong {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn = conn
	if resp.TLS != nil {
		l.replaceAt = resp.TLS.PeerCertificates[0].NotAfter
	}
	return frames
}

// read passes the leader's frames on until the trunk ends, and returns the kind of reply for the calls that remain.
func (l *link) read(frames *bufio.Reader) kind {
	for {
		f, err := readFrame(frames)
		switch {
		case err != nil:
			return kindAborted
		case f.kind() == kindFarewell:
			return kindDeclined
		}
		l.receive(f)
	}
}

// queue has a frame written, by another goroutine, so that no caller hangs with the connection.
func (l *link) queue(f frame) {
	if l.outbox.Add(f, 1) {
		go func() {
			runtime.Gosched() // lets the requests that are about to be queued share this write
			l.flush()
		}()
	}
}

// flush ignores errors: the answers that have arrived should still be read, and then read or monitor notices the failure.
func (l *link) flush() {
	l.outbox.Flush(func(frames []byte, _ int64) {
		l.mu.Lock()
		if l.life.Err() != nil {
			l.mu.Unlock()
			return
		}
		l.writtenID = l.lastID
		l.mu.Unlock()
		_, _ = l.conn.Write(frames)
	})
}

// monitor closes the link if it hangs. If requests are unanswered, and nothing was heard from the leader for two checks,
// it sends a ping. So a trunk that carries only waits is checked, too.
func (l *link) monitor() {
	for checks := time.Tick(l.transport.Timeout / 2 / pingChecks); ; {
		select {
		case <-checks:
		case <-l.life.Done():
			return
		}
		l.mu.Lock()
		l.silentChecks++
		l.recentFrames = 0
		switch {
		case len(l.calls) == 0:
			l.silentChecks = 0
			l.outbox.Trim()
		case l.silentChecks == 2:
			l.queue(newFrame(nil, kindPing, 0))
		case l.silentChecks == 2+pingChecks:
			l.close()
		}
		l.mu.Unlock()
	}
}
