//go:build linux

package load

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// What a holder tells its parent, one line of JSON each.
const (
	NewsAcquired = "acquired"
	NewsWrote    = "wrote"   // a write under the lease was acknowledged
	NewsLost     = "lost"    // the lease was, as the client says, whatever the call
	NewsRefused  = "refused" // a write with the old token, after the loss
	NewsSlipped  = "slipped" // such a write was accepted
	NewsFailed   = "failed"  // a call without an answer
)

// News is one thing that a holder learned. Instants are of the machine's monotonic
// clock.
type News struct {
	What  string `json:"what"`
	Began int64  `json:"began"` // the call
	At    int64  `json:"at"`    // it was learned
	Token uint64 `json:"token,omitempty"`
	Text  string `json:"text,omitempty"`
}

// Monotonic is the clock that all processes of a machine share.
func Monotonic() int64 {
	var t unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &t)
	return t.Nano()
}

// ClockOffset is what a recorder's clock is behind the machine's, and by how much
// that may be wrong.
func ClockOffset(r *check.Recorder) (offset, doubt int64) {
	doubt = 1<<63 - 1
	for range 100 {
		before := Monotonic()
		now := r.Now()
		if after := Monotonic(); after-before < doubt {
			offset, doubt = before-now, after-before
		}
	}
	return offset, doubt
}

// Holder is the process that pauseHolder stops: it takes a lease, writes under it as
// fast as it can, and when it has lost it writes on with the old token for a while,
// as a program would that does not listen. It ends by TERM, and then writes its
// history, on the machine's clock, to a file.
func Holder(args []string) error {
	f := flag.NewFlagSet("holder", flag.ContinueOnError)
	endpoints := f.String("endpoints", "", "URLs, separated by commas")
	name := f.String("name", "", "lease")
	ttl := f.Duration("ttl", time.Second, "of the lease")
	out := f.String("history", "", "file")
	if err := f.Parse(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	rec := check.NewRecorder()
	offset, doubt := ClockOffset(rec)
	credentials, err := testbed.InheritedCredentials()
	if err != nil {
		return err
	}
	transport := rec.Transport("holder", bothWays(uint64(os.Getpid()), credentials.TLS))
	c, err := credentials.NewClient(strings.Split(*endpoints, ","), transport, client.WithAttemptTimeout(AttemptBound))
	if err != nil {
		return err
	}
	h := &holding{client: c, name: *name, ttl: *ttl, news: json.NewEncoder(os.Stdout)}
	for ctx.Err() == nil {
		if err := h.round(ctx); err != nil && ctx.Err() == nil {
			h.tell(News{What: NewsFailed, Text: err.Error()})
			testbed.Sleep(ctx, 100*time.Millisecond)
		}
	}
	c.Close()
	file, err := os.Create(*out)
	if err != nil {
		return err
	}
	return errors.Join(Shifted(rec.History(), offset, doubt).Write(file), file.Close())
}

// Shifted is a history on another clock. What is not known exactly makes exchanges
// longer, which claims less.
func Shifted(h *check.History, by, doubt int64) *check.History {
	s := &check.History{Streams: h.Streams}
	for _, x := range h.Exchanges {
		y := *x
		y.Start += by - doubt
		if y.End != 0 {
			y.End += by + doubt
		}
		s.Exchanges = append(s.Exchanges, &y)
	}
	return s
}

type holding struct {
	client *client.Client
	name   string
	ttl    time.Duration
	writes int
	news   *json.Encoder
}

func (h *holding) tell(n News) {
	n.At = Monotonic()
	h.news.Encode(n) // whoever reads it may have gone
}

// key is where holders of a lease write.
func HolderKey(name string) string { return name + "/state" }

func (h *holding) value() []byte {
	h.writes++
	return fmt.Appendf(nil, "holder-%d", h.writes)
}

// round is one lease, from its acquisition to the last try with its old token.
func (h *holding) round(ctx context.Context) error {
	began := Monotonic()
	l, err := h.client.Acquire(ctx, h.name, client.TTL(h.ttl), client.Wait(20*time.Second), client.Holder("holder"))
	if err != nil {
		return err
	}
	h.tell(News{What: NewsAcquired, Began: began, Token: l.Token()})
	for ctx.Err() == nil {
		began := Monotonic()
		_, err := h.client.Put(ctx, HolderKey(h.name), h.value(), l.Guard(client.Latest))
		switch {
		case err == nil:
			h.tell(News{What: NewsWrote, Began: began, Token: l.Token()})
		case errors.Is(err, client.ErrLost):
			h.tell(News{What: NewsLost, Began: began, Token: l.Token(), Text: err.Error()})
			h.goOn(ctx, l.Token())
			return nil
		default:
			h.tell(News{What: NewsFailed, Began: began, Token: l.Token(), Text: err.Error()})
		}
		testbed.Sleep(ctx, 5*time.Millisecond)
	}
	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), CallBound)
	defer cancel()
	if err := l.Release(bounded); err != nil {
		return err
	}
	h.goOn(bounded, l.Token())
	return nil
}

// goOn writes with a token that was lost or released.
func (h *holding) goOn(ctx context.Context, token uint64) {
	for range 5 {
		began := Monotonic()
		_, err := h.client.Put(ctx, HolderKey(h.name), h.value(), client.Write{Token: token})
		switch {
		case err == nil:
			h.tell(News{What: NewsSlipped, Began: began, Token: token})
		case errors.Is(err, client.ErrStale):
			h.tell(News{What: NewsRefused, Began: began, Token: token})
		default:
			h.tell(News{What: NewsFailed, Began: began, Token: token, Text: err.Error()})
		}
		testbed.Sleep(ctx, 20*time.Millisecond)
	}
}

// Journal is what a holder has told so far.
type Journal struct {
	mu  sync.Mutex // guards all
	All []News
}

func (j *Journal) Follow(r io.Reader) {
	d := json.NewDecoder(bufio.NewReader(r))
	for {
		var n News
		if d.Decode(&n) != nil {
			return
		}
		j.mu.Lock()
		j.All = append(j.All, n)
		j.mu.Unlock()
	}
}

// Since are the news learned after an instant.
func (j *Journal) Since(at int64) (list []News) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, n := range j.All {
		if n.At > at {
			list = append(list, n)
		}
	}
	return list
}
