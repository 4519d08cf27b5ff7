package trunk

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"time"
)

// This file has the three goroutines of a link: one opens the connection and reads it, one writes it, and one checks
// that it still works.

// pingChecks is for how many checks a ping may stay unanswered. Checks are counted, and not seconds, so that a follower
// that was paused doesn't blame the leader.
const pingChecks = 5

var errHangs = errors.New("the trunk hangs")

// run opens the trunk at the node with the URL base, and reads its frames until the link ends.
func (l *link) run(base string) {
	opening := time.AfterFunc(l.options.Timeout, l.close)
	defer opening.Stop()
	conn, expires := l.upgrade(base)
	if conn == nil {
		l.end(ErrSendPlainly)
		return
	}
	context.AfterFunc(l.life, func() { conn.Close() })
	// A proxy might accept the upgrade, and pass no frames. So no request is sent before a ping has been answered.
	frames := bufio.NewReaderSize(conn, MaxAnswerBytes)
	_, _ = conn.Write(newFrame(nil, kindPing, 0)) // after an error, the read fails, too
	if f, err := readFrame(frames); err != nil || f.kind() != kindPong || !opening.Stop() {
		l.end(ErrSendPlainly)
		return
	}
	l.markOpen(conn, expires)
	go l.write()
	go l.monitor()
	l.end(l.read(frames))
}

// upgrade asks for a trunk. It returns its connection, or nil, and when the leader's certificate expires, or zero.
func (l *link) upgrade(base string) (conn io.ReadWriteCloser, expires time.Time) {
	r, err := http.NewRequestWithContext(l.life, http.MethodGet, base+Path+string(l.options.Traffic), nil)
	if err != nil {
		return nil, expires
	}
	r.Header.Set("Connection", "Upgrade")
	r.Header.Set("Upgrade", Protocol)
	l.options.Sign(r)
	resp, err := l.options.Plain.RoundTrip(r)
	if err != nil {
		return nil, expires
	}
	conn, upgraded := resp.Body.(io.ReadWriteCloser) // only the body of a 101 can be written
	if !upgraded {
		_, _ = io.CopyN(io.Discard, resp.Body, MaxAnswerBytes) // so that the connection can be reused
		resp.Body.Close()
		return nil, expires
	}
	if resp.TLS != nil {
		expires = resp.TLS.PeerCertificates[0].NotAfter
	}
	return conn, expires
}

// read passes the leader's frames on until the trunk ends, and returns the error for the calls that remain.
func (l *link) read(frames *bufio.Reader) error {
	for {
		f, err := readFrame(frames)
		if err != nil {
			return errors.Join(ErrUnanswered, err)
		}
		if err := l.receive(f); err != nil {
			return err
		}
	}
}

// write writes the queued frames until the link ends.
func (l *link) write() {
	for {
		select {
		case <-l.mustFlush:
		case <-l.life.Done():
			return
		}
		runtime.Gosched() // lets the requests that are about to be queued share this write
		l.flush()
	}
}

// flush ignores errors: the answers that have arrived should still be read, and then read or monitor notices the failure.
func (l *link) flush() {
	l.outbox.Flush(func(frames []byte, _ int64) { _, _ = l.conn.Write(frames) })
}

// monitor ends the link if it hangs. One that is unused for multiplex.IdleBound is ended by the leader.
func (l *link) monitor() {
	checks := time.NewTicker(l.options.Timeout / 2 / pingChecks)
	defer checks.Stop()
	for {
		select {
		case <-checks.C:
		case <-l.life.Done():
			return
		}
		if hangs := l.check(); hangs {
			l.end(errors.Join(ErrUnanswered, errHangs))
		}
	}
}

// check is one step of monitor. If requests are unanswered, and nothing has been heard from the leader, it sends a
// ping. So a trunk that carries only waits is checked, too.
func (l *link) check() (hangs bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silentChecks++
	switch {
	case len(l.calls) == 0:
		l.silentChecks = 0
		l.outbox.Trim()
	case l.silentChecks == 1: // the leader was heard since the last check
	case l.silentChecks == 2:
		l.queue(newFrame(nil, kindPing, 0))
	}
	return l.silentChecks >= 2+pingChecks
}
