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

// disk tracks the health of the disk that holds the log, and decides what a write error leads to.
//
// A write that finds the disk full can be repeated, so the node keeps running, and retries later. After any other
// failure, the disk's contents are unknown: the kernel drops the pages that it could not flush, and reports
// success for the next flush. So the process exits. At its next start, it writes and flushes the journal's last
// record again, in case that record never reached the disk.
//
// All methods may be called from any goroutine.
type disk struct {
	log       hclog.Logger
	fullGauge prometheus.Gauge // 1 while the disk is full
	exit      func(why string) // exits the process
	filled    chan struct{}    // signalled when the disk becomes full; has a buffer of one

	written atomic.Uint64 // the log's size at startup, plus the bytes appended since; the journal updates it

	mu        sync.Mutex // guards the fields below
	fullErr   error      // the error of the last write that found the disk full; nil if it is not known to be full
	fullSince time.Time
	fatalErr  error // the first fatal error; once it is set, nothing more is written
}

func newDisk(log hclog.Logger, full prometheus.Gauge, exit func(string)) *disk {
	return &disk{log: log, fullGauge: full, exit: exit, filled: make(chan struct{}, 1)}
}

// isFullOnWrite reports whether err means a full disk that the node can survive: a write system call found no space. If
// a flush finds no space, isFullOnWrite returns false, because the kernel has then dropped data that it had already
// accepted.
func isFullOnWrite(err error) bool {
	var p *fs.PathError
	return errors.As(err, &p) && p.Op == "write" && isOutOfSpace(err)
}

// isOutOfSpace reports whether any operation failed because the disk was full, or a disk quota was exceeded.
func isOutOfSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// noteWrite updates the disk's state from the result of a write, and returns err unchanged. Any error but a full
// disk exits the process.
func (d *disk) noteWrite(err error) error {
	switch {
	case err == nil:
		d.noteNotFull()
	case isFullOnWrite(err):
		d.noteFull(err)
	default:
		d.failAndExit("the log cannot be written", err)
	}
	return err
}

// notePrepareError handles an error from preparing a journal file that is not in use yet, and returns err unchanged.
// Such a file has no entries to lose, so the node survives two kinds of error: lack of space, even in a flush, and lack
// of file descriptors (EMFILE, ENFILE). Any other error exits the process.
func (d *disk) notePrepareError(err error) error {
	switch {
	case isOutOfSpace(err):
		d.noteFull(err)
	case !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE):
		d.failAndExit("the log cannot be written", err)
	}
	return err
}

// noteFull marks the disk as full. If it was not full before, noteFull logs that, and signals d.filled.
func (d *disk) noteFull(err error) {
	d.mu.Lock()
	first := d.fullErr == nil
	if first {
		d.fullSince = time.Now()
	}
	d.fullErr = err
	d.mu.Unlock()
	if !first {
		return
	}
	d.fullGauge.Set(1)
	state, _ := noroom.Describe(err) // a phrase such as "has reached a quota of bytes or inodes"
	d.log.Error("the disk of the log "+state+": this node gives leadership away, and acknowledges nothing that it cannot store", "error", err)
	await.Signal(d.filled) // a send that never blocks
}

// noteNotFull marks the disk as no longer full.
func (d *disk) noteNotFull() {
	d.mu.Lock()
	fullErr, since := d.fullErr, d.fullSince
	d.fullErr = nil
	d.mu.Unlock()
	if fullErr != nil {
		d.fullGauge.Set(0)
		d.log.Info("the disk has room again", "after", time.Since(since).Round(time.Millisecond))
	}
}

// fullError returns the error that showed the disk to be full, or nil if it is not full.
func (d *disk) fullError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fullErr
}

// failAndExit blocks all further writes, so that the node acknowledges nothing that the disk may not have, and then
// exits the process. In production it does not return.
func (d *disk) failAndExit(what string, err error) {
	d.mu.Lock()
	if d.fatalErr == nil {
		d.fatalErr = err
	}
	d.mu.Unlock()
	d.exit(what + ": " + err.Error())
}

// fatalError returns nil until failAndExit has been called, and then the fatal error.
func (d *disk) fatalError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fatalErr
}
