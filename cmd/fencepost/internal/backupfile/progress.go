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
	done atomic.Int64
	quit chan struct{}
	over chan struct{}
}

// newProgress begins; of is how many bytes there are, 0: not known. stop ends it.
func newProgress(to io.Writer, verb string, of int64) *progress {
	p := &progress{quit: make(chan struct{}), over: make(chan struct{})}
	go func() {
		defer close(p.over)
		for tick := time.Tick(progressEvery); ; {
			select {
			case <-p.quit:
				return
			case <-tick:
			}
			done := p.done.Load()
			switch {
			case of > 0 && done >= of:
				fmt.Fprintf(to, "%s all %s, waiting\n", verb, display.Bytes(uint64(of)))
			case of > 0:
				fmt.Fprintf(to, "%s %s of %s\n", verb, display.Bytes(uint64(done)), display.Bytes(uint64(of)))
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
	<-p.over
}

// Write counts.
func (p *progress) Write(b []byte) (int, error) {
	p.done.Add(int64(len(b)))
	return len(b), nil
}
