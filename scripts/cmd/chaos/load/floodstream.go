//go:build linux

package load

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

const (
	// floodWindow is how many operations a stream has unanswered, if it reads: more than a node takes at once.
	floodWindow = 1024
	// floodKeyLife is short, so that remembered keys don't end the flood with a quota.
	floodKeyLife = 10 * time.Second
)

// stream opens a stream, and keeps it full until it ends.
func (f *flood) stream(ctx context.Context, url string) {
	conn, header, err := check.OpenStream(ctx, f.client.Transport, url, nil)
	if err != nil {
		testbed.Sleep(ctx, 100*time.Millisecond)
		return
	}
	var reader sync.WaitGroup
	defer reader.Wait()
	open, end := context.WithCancel(ctx)
	defer end()
	context.AfterFunc(open, func() { conn.Close() })
	opened, window := time.Now(), make(chan struct{}, floodWindow)
	clock, _ := strconv.ParseUint(header.Get(wire.HeaderClock), 10, 64)
	if f.unread() {
		f.note(func(d *FloodResult) { d.Held++ })
	} else {
		reader.Go(func() {
			defer end()
			f.readAnswers(conn, opened, window)
		})
	}
	lines, id := json.NewEncoder(conn), uint64(0)
	for err == nil {
		if !f.unread() {
			select {
			case window <- struct{}{}:
			case <-open.Done(): // the write fails
			}
		}
		since := time.Since(opened)
		id = max(id+1, uint64(since.Microseconds())) // so an answer tells when it was asked for
		err = lines.Encode(f.line(id, clock+uint64((since+floodKeyLife).Milliseconds())))
	}
	if ctx.Err() == nil {
		f.note(func(d *FloodResult) { d.Broken++ })
	}
}

func (f *flood) readAnswers(conn io.Reader, opened time.Time, window <-chan struct{}) {
	for lines := bufio.NewScanner(conn); lines.Scan(); <-window {
		var a wire.StreamAnswer
		if json.Unmarshal(lines.Bytes(), &a) != nil || a.ID == 0 {
			return
		}
		status := http.StatusOK
		if a.Problem != nil {
			status = a.Problem.Status
		}
		f.count(status, time.Since(opened)-time.Duration(a.ID)*time.Microsecond)
	}
}

// line is a write, an acquisition or a read, as in FloodMix; or one that is refused.
func (f *flood) line(id, keyUntilMS uint64) *wire.StreamRequest {
	l := &wire.StreamRequest{ID: id, Op: wire.StreamOpGet, Name: fmt.Sprint("flood", rand.IntN(5000))}
	switch n := rand.IntN(100); {
	case f.kind == FloodRefusedStreams && n < 10:
		l.Op = "unknown"
	case f.kind == FloodRefusedStreams:
		l.Op, l.Name = wire.StreamOpPut, "refused" // with permissions, it is also forbidden
	case f.token == 0 || f.unread() || n < 20:
		return l
	case n < 60:
		l.Op, l.Token, l.Value = wire.StreamOpPut, f.token, make([]byte, 1024)
	default:
		l.Op, l.Body = wire.StreamOpAcquire, json.RawMessage(`{"holder":"flood","ttl_ms":2000}`)
	}
	l.IdempotencyKey = wire.NewExpiringKey(keyUntilMS)
	return l
}
