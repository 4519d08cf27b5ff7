package sim

import (
	"io"
	"sync"
)

// A flow is one direction of a connection, which can hang. While it does, it accepts what is written, as a socket's
// buffer does, and holds it back. It also holds back the end of the connection. Only one goroutine may write at a time.
type flow struct {
	to io.WriteCloser

	mu     sync.Mutex // guards what follows
	hangs  bool
	held   []byte
	closed bool
}

func (f *flow) Write(p []byte) (int, error) {
	f.mu.Lock()
	if f.hangs {
		defer f.mu.Unlock()
		f.held = append(f.held, p...)
		return len(p), nil
	}
	f.mu.Unlock()
	return f.to.Write(p)
}

func (f *flow) Close() error {
	f.mu.Lock()
	f.closed = true
	hangs := f.hangs
	f.mu.Unlock()
	if hangs {
		return nil
	}
	return f.to.Close()
}

func (f *flow) hang() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hangs = true
}

// holdsData reports whether the hang has held anything back.
func (f *flow) holdsData() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.held) > 0
}

// deliver passes on the data that has been held back so far, and reports whether the receiver took it. The flow still
// hangs afterwards.
func (f *flow) deliver() bool {
	f.mu.Lock()
	held := f.held
	f.held = nil
	f.mu.Unlock()
	if len(held) == 0 {
		return false
	}
	_, err := f.to.Write(held)
	return err == nil
}

// resume ends the hang, and passes on all that was held back, in order.
func (f *flow) resume() {
	f.mu.Lock()
	for len(f.held) > 0 { // more may be written during a delivery
		f.mu.Unlock()
		f.deliver()
		f.mu.Lock()
	}
	f.hangs = false
	closed := f.closed
	f.mu.Unlock()
	if closed {
		f.to.Close()
	}
}
