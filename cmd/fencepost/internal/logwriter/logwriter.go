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
	left    atomic.Int64              // lines left out since the last one taken
	writing atomic.Pointer[time.Time] // when the write that is in progress began; nil: there is none
}

// logLine is a line, or, with a channel, the end of those to wait for.
type logLine struct {
	left    int64 // lines left out just before it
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
	left := w.left.Swap(0)
	select {
	case w.lines <- logLine{left: left, text: append([]byte(nil), line...)}:
	default:
		w.left.Add(left + 1)
	}
	return len(line), nil
}

func (w *Writer) run() {
	for l := range w.lines {
		if l.left > 0 {
			w.pass(w.leftOut(l.left))
		}
		if l.reached != nil {
			close(l.reached)
		} else {
			w.pass(l.text)
		}
	}
}

func (w *Writer) leftOut(count int64) []byte {
	text := fmt.Sprintf("%d lines of this log are left out: nobody read it", count)
	if w.json.Load() {
		text = fmt.Sprintf(`{"@level":"warn","@message":%q}`, text)
	}
	return []byte(text + "\n")
}

func (w *Writer) pass(text []byte) {
	began := time.Now()
	w.writing.Store(&began)
	_, _ = w.to.Write(text) // there is nowhere to tell it
	w.writing.Store(nil)
}

// CatchUp waits a moment for what was written. It returns at once if the reader has already stalled for that long.
func (w *Writer) CatchUp() {
	patience := logCatchUp
	if began := w.writing.Load(); began != nil {
		patience -= time.Since(*began)
	}
	if patience > 0 {
		w.await(patience)
	}
}

// Flush waits longer for what was written. It is for a process that has done its work.
func (w *Writer) Flush() { w.await(logFlush) }

func (w *Writer) await(patience time.Duration) {
	late := time.After(patience)
	end := logLine{left: w.left.Swap(0), reached: make(chan struct{})}
	select {
	case w.lines <- end:
	case <-late:
		w.left.Add(end.left)
		return
	}
	select {
	case <-end.reached:
	case <-late:
	}
}

// Before returns a writer for other output, which lets w catch up before each write.
func (w *Writer) Before(other io.Writer) io.Writer { return follower{w, other} }

type follower struct {
	first *Writer
	to    io.Writer
}

func (f follower) Write(p []byte) (int, error) {
	f.first.CatchUp()
	return f.to.Write(p)
}
