// Package logwriter provides a writer that never blocks, even if the reader of its output stalls.
package logwriter

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

const (
	maxQueuedLines = 1024
	catchUpTimeout = 200 * time.Millisecond
	flushTimeout   = 2 * time.Second
)

// A Writer queues a node's log, or a subcommand's messages, and writes them in the background. Otherwise a pipe that
// nobody reads would block Raft, whose goroutines log, or a 'fencepost lock' that holds a lease. If the queue is
// full, lines are dropped, and a later line says how many.
type Writer struct {
	to         io.Writer
	json       atomic.Bool
	lines      chan logLine
	dropped    atomic.Int64              // lines dropped since the last one that was queued
	writeBegan atomic.Pointer[time.Time] // when the write that is in progress began; nil: there is none
}

// A logLine is an item in the queue: a line of text or, if reached is set, a marker. reached is closed once
// everything before the marker has been written.
type logLine struct {
	dropped int64 // lines dropped just before this item
	text    []byte
	reached chan struct{}
}

// New returns a Writer that writes to to. Its goroutine runs until the process exits.
func New(to io.Writer) *Writer {
	w := &Writer{to: to, lines: make(chan logLine, maxQueuedLines)}
	go w.run()
	return w
}

// SetJSON sets whether the log is in JSON. If it is, the notice about dropped lines is in JSON, too.
func (w *Writer) SetJSON(json bool) { w.json.Store(json) }

// Write queues one line, or drops it if the queue is full. It may be called from any goroutine.
func (w *Writer) Write(line []byte) (int, error) {
	dropped := w.dropped.Swap(0) // this line carries the count of the lines dropped before it
	select {
	case w.lines <- logLine{dropped: dropped, text: append([]byte(nil), line...)}:
	default:
		w.dropped.Add(dropped + 1) // the queue is full: put the count back, and add this line
	}
	return len(line), nil
}

func (w *Writer) run() {
	for l := range w.lines {
		if l.dropped > 0 {
			w.writeOut(w.droppedNotice(l.dropped))
		}
		if l.reached != nil {
			close(l.reached)
		} else {
			w.writeOut(l.text)
		}
	}
}

func (w *Writer) droppedNotice(count int64) []byte {
	text := fmt.Sprintf("%d lines of this log are left out: nobody read it", count)
	if w.json.Load() {
		text = fmt.Sprintf(`{"@level":"warn","@message":%q}`, text)
	}
	return []byte(text + "\n")
}

func (w *Writer) writeOut(text []byte) {
	began := time.Now()
	w.writeBegan.Store(&began)
	_, _ = w.to.Write(text) // there is nowhere to report an error
	w.writeBegan.Store(nil)
}

// CatchUp waits briefly until the queued lines are written, to keep them in order with other output. It waits at most
// catchUpTimeout, less the time for which the current write has been blocked already. So once the reader has stalled,
// CatchUp returns immediately.
func (w *Writer) CatchUp() {
	timeout := catchUpTimeout
	if began := w.writeBegan.Load(); began != nil {
		timeout -= time.Since(*began)
	}
	if timeout > 0 {
		w.await(timeout)
	}
}

// Flush waits up to flushTimeout until the queued lines are written. Call it before the process exits.
func (w *Writer) Flush() { w.await(flushTimeout) }

// await queues a marker, and waits until all lines before it are written, or the timeout has passed.
func (w *Writer) await(timeout time.Duration) {
	timedOut := time.After(timeout)
	marker := logLine{dropped: w.dropped.Swap(0), reached: make(chan struct{})}
	select {
	case w.lines <- marker:
	case <-timedOut:
		w.dropped.Add(marker.dropped) // the marker was not queued, so put its count back
		return
	}
	select {
	case <-marker.reached:
	case <-timedOut:
	}
}

// Before returns a writer that writes to other, but first waits briefly for w's queued lines. So if both go to the same
// terminal, w's earlier lines appear before the other output.
func (w *Writer) Before(other io.Writer) io.Writer { return orderedWriter{w, other} }

type orderedWriter struct {
	first *Writer
	to    io.Writer
}

func (f orderedWriter) Write(p []byte) (int, error) {
	f.first.CatchUp()
	return f.to.Write(p)
}
