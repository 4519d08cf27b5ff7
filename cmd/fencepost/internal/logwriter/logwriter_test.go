package logwriter

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A log that nobody reads stops nobody; what does not fit is left out, and that is
// said once somebody reads again.
func TestALogThatNobodyReads(t *testing.T) {
	in, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	w := New(out)
	for i := range 10 * maxQueuedLines { // more than the pipe and the backlog take
		fmt.Fprintln(w, i, strings.Repeat("x", 200))
	}
	w.CatchUp() // gives up
	read := make(chan string)
	go func() {
		all := new(strings.Builder)
		buf := make([]byte, 1<<16)
		for !strings.Contains(all.String(), "the end") {
			n, err := in.Read(buf)
			if err != nil {
				break
			}
			all.Write(buf[:n])
		}
		read <- all.String()
	}()
	for w.dropped.Load() > 0 {
		w.Flush() // until there is room
	}
	for len(w.lines) > 0 {
		w.Flush()
	}
	fmt.Fprintln(w, "the end")
	got := <-read
	if !strings.HasPrefix(got, "0 x") || !strings.Contains(got, "lines of this log are left out") {
		t.Errorf("got %.200q and so on", got)
	}
	out.Close()
	in.Close()
}

// inBubble runs a test with a fake clock, and a Writer whose reader takes only what the test reads.
func inBubble(t *testing.T, test func(t *testing.T, w *Writer, r io.Reader)) {
	synctest.Test(t, func(t *testing.T) {
		r, to := io.Pipe()
		w := New(to)
		defer close(w.lines)
		defer r.Close()
		test(t, w, r)
	})
}

func TestWaitsForAStalledReaderAreBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, w *Writer, _ io.Reader) {
		fmt.Fprintln(w, "unread")
		for _, step := range []struct {
			name string
			wait func()
			want time.Duration
		}{{"the first CatchUp", w.CatchUp, catchUpTimeout}, {"the second CatchUp", w.CatchUp, 0}, {"Flush", w.Flush, flushTimeout}} {
			began := time.Now()
			step.wait()
			if got := time.Since(began); got != step.want {
				t.Errorf("%s took %s, want %s", step.name, got, step.want)
			}
		}
	})
}

func TestOtherOutputFollowsTheMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, w *Writer, r io.Reader) {
		const pause = catchUpTimeout / 2
		time.AfterFunc(pause, func() { io.Copy(io.Discard, r) })
		began := time.Now()
		fmt.Fprintln(w, "message")
		fmt.Fprintln(w.Before(io.Discard), "result")
		if got := time.Since(began); got != pause {
			t.Errorf("the result was written after %s, and the message after %s", got, pause)
		}
	})
}

func TestAFlushCountsTheLastLinesThatWereLeftOut(t *testing.T) {
	inBubble(t, func(t *testing.T, w *Writer, r io.Reader) {
		w.SetJSON(true)
		var want strings.Builder
		for i := range 1 + maxQueuedLines { // one is being written
			fmt.Fprintln(io.MultiWriter(w, &want), i)
			synctest.Wait()
		}
		fmt.Fprintln(w, "too")
		fmt.Fprintln(w, "many")
		fmt.Fprintln(&want, `{"@level":"warn","@message":"2 lines of this log are left out: nobody read it"}`)
		go w.Flush()
		got := make([]byte, want.Len())
		if _, err := io.ReadFull(r, got); err != nil || string(got) != want.String() {
			t.Errorf("got %s, %v", got, err)
		}
	})
}
