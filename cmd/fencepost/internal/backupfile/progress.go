package backupfile

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"fencepost/cmd/fencepost/internal/display"
)

// progressEvery is how often long work says how far it is; what is over sooner says
// nothing.
const progressEvery = 2 * time.Second

// progress tells a person how many bytes have passed. It is for one piece of work.
type progress struct {
	done    atomic.Int64
	quit    chan struct{}
	stopped chan struct{} // closed when that goroutine has returned
}

// newProgress starts printing lines that begin with verb, such as "sent", until stop is called. total is the expected
// number of bytes, or 0 if that is unknown.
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
			done := p.done.Load()
			switch {
			case total > 0 && done >= total: // all bytes are transferred, but the work is not finished yet
				fmt.Fprintf(to, "%s all %s, waiting\n", verb, display.Bytes(uint64(total)))
			case total > 0:
				fmt.Fprintf(to, "%s %s of %s\n", verb, display.Bytes(uint64(done)), display.Bytes(uint64(total)))
			default:
				fmt.Fprintf(to, "%s %s\n", verb, display.Bytes(uint64(done)))
			}
		}
	}()
	return p
}

// stop returns when nothing is printed any more.
func (p *progress) stop() {
	close(p.quit)
	<-p.stopped
}

// Write counts.
func (p *progress) Write(b []byte) (int, error) {
	p.done.Add(int64(len(b)))
	return len(b), nil
}
