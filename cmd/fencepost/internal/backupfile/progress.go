package backupfile

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"fencepost/cmd/fencepost/internal/display"
)

// progressEvery is how often progress is printed. Work that finishes sooner prints nothing.
const progressEvery = 2 * time.Second

// unknownTotal is the total of a transfer whose size is not known in advance.
const unknownTotal = 0

// A progress counts the bytes of one transfer, and prints the count at intervals.
type progress struct {
	transferred atomic.Int64  // in bytes
	quit        chan struct{} // closed to stop the printing goroutine
	stopped     chan struct{} // closed when that goroutine has returned
}

// newProgress starts printing lines that begin with verb, such as "sent", until stop is called. total is the expected
// number of bytes, or unknownTotal.
func newProgress(to io.Writer, verb string, total int64) *progress {
	p := &progress{quit: make(chan struct{}), stopped: make(chan struct{})}
	go func() {
		defer close(p.stopped)
		for tick := time.Tick(progressEvery); ; {
			select {
			case <-p.quit:
				return
			case <-tick:
			}
			transferred := p.transferred.Load()
			switch {
			case total > 0 && transferred >= total: // all bytes are transferred, but the work is not finished yet
				fmt.Fprintf(to, "%s all %s, waiting\n", verb, display.Bytes(uint64(total)))
			case total > 0:
				fmt.Fprintf(to, "%s %s of %s\n", verb, display.Bytes(uint64(transferred)), display.Bytes(uint64(total)))
			default:
				fmt.Fprintf(to, "%s %s\n", verb, display.Bytes(uint64(transferred)))
			}
		}
	}()
	return p
}

// stop stops the printing. Nothing is printed after it returns.
func (p *progress) stop() {
	close(p.quit)
	<-p.stopped
}

// Write adds len(b) to the count, and discards b.
func (p *progress) Write(b []byte) (int, error) {
	p.transferred.Add(int64(len(b)))
	return len(b), nil
}
