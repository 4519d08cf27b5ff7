package check

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"sync"

	"fencepost/httpapi/wire"
)

// recordedStream records each operation of a stream as the exchange that it stands for.
// One goroutine may write, and one read.
type recordedStream struct {
	io.ReadWriteCloser
	*recording
	opened        http.Header
	written, read []byte // the beginnings of lines

	mu   sync.Mutex // guards open
	open map[uint64]openLine
}

type openLine struct {
	op string
	x  *Exchange
}

// eachLine calls f for the lines that p completes, and returns the rest.
func eachLine(begun, p []byte, f func(line []byte)) []byte {
	for begun = append(begun, p...); ; {
		line, rest, whole := bytes.Cut(begun, []byte("\n"))
		if !whole {
			return begun
		}
		f(line)
		begun = rest
	}
}

func (s *recordedStream) Write(p []byte) (int, error) {
	s.written = eachLine(s.written, p, func(line []byte) {
		var l wire.StreamRequest
		if json.Unmarshal(line, &l) != nil {
			return // the node ends the stream
		}
		x := exchangeOf(&l)
		x.ID, x.Client, x.Start = s.r.number(), s.client, s.r.Now()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open[l.ID] = openLine{l.Op, x}
	})
	return s.ReadWriteCloser.Write(p)
}

func (s *recordedStream) Read(p []byte) (int, error) {
	n, err := s.ReadWriteCloser.Read(p)
	s.read = eachLine(s.read, p[:n], func(line []byte) {
		var a wire.StreamAnswer
		if json.Unmarshal(line, &a) != nil {
			return
		}
		if a.ID == 0 {
			s.endAll(true)
			return
		}
		s.mu.Lock()
		l, asked := s.open[a.ID]
		delete(s.open, a.ID)
		s.mu.Unlock()
		if !asked {
			return
		}
		if resp := responseOf(l.op, &a, s.opened); resp != nil {
			_ = s.answer(l.x, resp) // its body is in memory
		}
		s.r.add(l.x)
	})
	return n, err
}

// Close records what has no answer. A line that is written later reaches no node.
func (s *recordedStream) Close() error {
	defer s.endAll(false)
	return s.ReadWriteCloser.Close()
}

func (s *recordedStream) endAll(notApplied bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.open {
		l.x.Unsent = notApplied
		s.r.add(l.x)
	}
	clear(s.open)
}
