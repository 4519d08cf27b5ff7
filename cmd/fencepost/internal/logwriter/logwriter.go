// Package logwriter passes lines on without waiting for whoever reads them.
package logwriter

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

const (
	logBacklog = 1024                   // lines that wait for whoever reads the log
	logCatchUp = 200 * time.Millisecond // that work waits for a reader, to keep lines in order with other output
	logFlush   = 2 * time.Second        // that an ending process waits for the rest
)

// Writer passes a node's log, or a command's messages, on without ever waiting for the reader. A pipe that
// nobody reads would otherwise stop Raft, whose goroutines log, or a lock that holds a
// lease. What does not fit into the backlog is left out, and the log says how much.
type Writer struct {
	to      io.Writer
	json    atomic.Bool
	lines   chan logLine
	dropped atomic.Int64              // lines dropped since the last one that was queued
	writing atomic.Pointer[time.Time] // when the write that is in progress began; nil: there is none
}

// logLine is a line, or, with a channel, the end of those to wait for.
type logLine struct {
	dropped int64 // lines dropped just before this item
	text    []byte
	reached chan struct{}
}

// New starts passing on, for as long as the process lives.
func New(to io.Writer) *Writer {
	w := &Writer{to: to, lines: make(chan logLine, logBacklog)}
	go w.run()
	return w
}

// SetJSON says whether the lines are JSON, so that the one about left-out lines is, too.
func (w *Writer) SetJSON(json bool) { w.json.Store(json) }

// Write takes one line. It may be called from any goroutine.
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
	w.writing.Store(&began)
	_, _ = w.to.Write(text) // there is nowhere to tell it
	w.writing.Store(nil)
}

// CatchUp waits a moment for what was written. It returns at once if the reader has already stalled for that long.
func (w *Writer) CatchUp() {
	timeout := logCatchUp
	if began := w.writing.Load(); began != nil {
		timeout -= time.Since(*began)
	}
	if timeout > 0 {
		w.await(timeout)
	}
}

// Flush waits longer for what was written. It is for a process that has done its work.
func (w *Writer) Flush() { w.await(logFlush) }

// await queues a marker, and waits until all lines before it are written, or the timeout has passed.
func (w *Writer) await(timeout time.Duration) {
	late := time.After(timeout)
	end := logLine{dropped: w.dropped.Swap(0), reached: make(chan struct{})}
	select {
	case w.lines <- end:
	case <-late:
		w.dropped.Add(end.dropped) // the marker was not queued, so put its count back
		return
	}
	select {
	case <-end.reached:
	case <-late:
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
