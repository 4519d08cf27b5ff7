package storage

import (
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster/internal/await"
	"fencepost/internal/noroom"
)

// disk is what a node knows of the disk that its log is on. There are two kinds of failure.
// A write that finds the disk full can be repeated, so the node goes on without it, and
// tries again. After any other failure nobody knows what the disk has: a kernel drops what it
// could not flush, and the next flush succeeds. So the process ends. At its next start it writes the
// last record again (see journalFile.rewriteLast).
//
// All methods may be called from any goroutine.
type disk struct {
	log    hclog.Logger
	gauge  prometheus.Gauge // 1 while it is full
	exit   func(why string)
	filled chan struct{} // buffer of one: it has become full

	written atomic.Uint64 // bytes of log, with what there was at the start

	mu     sync.Mutex // guards what follows
	full   error      // of the last write that found it full; nil: there is room, as far as is known
	since  time.Time
	failed error // why nothing is written any more
}

func newDisk(log hclog.Logger, full prometheus.Gauge, exit func(string)) *disk {
	return &disk{log: log, gauge: full, exit: exit, filled: make(chan struct{}, 1)}
}

// isFull says that a write has found the disk, or a quota on it, full. A flush that
// says so does not count: what it dropped had been accepted before.
func isFull(err error) bool {
	var p *fs.PathError
	return errors.As(err, &p) && p.Op == "write" && noRoom(err)
}

func noRoom(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// noteWrite takes the result of a write to the log, and returns it.
func (d *disk) noteWrite(err error) error {
	switch {
	case err == nil:
		d.noteRoom()
	case isFull(err):
		d.noteFull(err)
	default:
		d.fail("the log cannot be written", err)
	}
	return err
}

// noteUnused takes the error of making a file. It has no entries yet, so a flush without room loses
// nothing, nor does a process that has too many files open.
func (d *disk) noteUnused(err error) error {
	switch {
	case noRoom(err):
		d.noteFull(err)
	case !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE):
		d.fail("the log cannot be written", err)
	}
	return err
}

// noteFull logs the first of the writes that find the disk full.
func (d *disk) noteFull(err error) {
	d.mu.Lock()
	first := d.full == nil
	if first {
		d.since = time.Now()
	}
	d.full = err
	d.mu.Unlock()
	if !first {
		return
	}
	d.gauge.Set(1)
	state, _ := noroom.Describe(err)
	d.log.Error("the disk of the log "+state+": this node gives leadership away, and acknowledges nothing that it cannot store", "error", err)
	await.Signal(d.filled)
}

func (d *disk) noteRoom() {
	d.mu.Lock()
	was, since := d.full, d.since
	d.full = nil
	d.mu.Unlock()
	if was != nil {
		d.gauge.Set(0)
		d.log.Info("the disk has room again", "after", time.Since(since).Round(time.Millisecond))
	}
}

// fullError is why the disk counts as full; nil: it has room.
func (d *disk) fullError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.full
}

// fail ends the process: in production it does not return. From now on nothing is written,
// so that nobody is told anything that the disk may not have.
func (d *disk) fail(what string, err error) {
	d.mu.Lock()
	if d.failed == nil {
		d.failed = err
	}
	d.mu.Unlock()
	d.exit(what + ": " + err.Error())
}

// usable returns an error once the disk must not be used any more.
func (d *disk) usable() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failed
}
