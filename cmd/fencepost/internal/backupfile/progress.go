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
		t := time.NewTicker(progressEvery)
		defer t.Stop()
		for {
			select {
			case <-p.quit:
				return
			case <-t.C:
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

// reader counts what is read, and calls more each time.
func (p *progress) reader(r io.Reader, more func()) io.Reader { return &counted{p, r, more} }

type counted struct {
	p    *progress
	r    io.Reader
	more func()
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	if n > 0 {
		c.p.done.Add(int64(n))
		c.more()
	}
	return n, err
}
