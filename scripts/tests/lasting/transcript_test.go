//go:build suite && linux

package lasting

import (
	"fmt"
	"strings"
	"sync"
)

// A transcript is what a subject has printed and logged, and how it has ended.
type transcript struct {
	mu     sync.Mutex // guards what follows
	output strings.Builder
	ended  bool
	err    error
}

func (t *transcript) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.output.Write(p)
}

func (t *transcript) say(words ...any) { fmt.Fprintln(t, words...) }

func (t *transcript) text() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.output.String()
}

func (t *transcript) said(text string) bool { return strings.Contains(t.text(), text) }

// finish notes the subject's result, unless it has one.
func (t *transcript) finish(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended {
		t.ended = true
		t.err = err
		fmt.Fprintf(&t.output, "ended: %.300v\n", err)
	}
}

func (t *transcript) hasEnded() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ended
}

// result is nil after a success, and while the subject runs.
func (t *transcript) result() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}
