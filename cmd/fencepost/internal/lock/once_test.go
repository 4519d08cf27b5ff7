//go:build unix

package lock

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
)

// damagedKey answers every request with a key whose value is not base64, and counts the reads of keys.
type damagedKey struct {
	reads   atomic.Int32
	tooMany func()
}

func (p *damagedKey) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.Contains(r.URL.Path, "/leases/") && r.URL.Path != "/v1/cluster" && p.reads.Add(1) > 100 {
		p.tooMany()
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"key":"job/once","version":1,"value_base64":"?"}`))}, nil
}

type printed struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (p *printed) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (*printed) CatchUp() {}
func (*printed) Flush()   {}

func TestAnEndlessCheckPausesAndNamesTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		proxy := &damagedKey{tooMany: cancel}
		c, err := client.New([]string{"http://n1"}, client.WithTransport(proxy))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		turn, err := c.NewOnceTurn("job", client.Once{Per: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		var stderr printed
		k := new(lock)
		k.Name = "job"
		k.Wait = client.Forever
		k.Stderr = &stderr
		_, _, err = k.checkDue(ctx, c, turn)
		if reads := proxy.reads.Load(); err == nil || reads < 2 || reads > 100 {
			t.Errorf("after %d reads: %v", reads, err)
		}
		if got := stderr.text.String(); strings.Count(got, "earlier runs, still trying: answer is not the API's") != 1 {
			t.Errorf("printed %q", got)
		}
	})
}

func TestARecordGetsAtLeastTheTimeout(t *testing.T) {
	const timeout = 10 * time.Second
	for _, tt := range []struct {
		given           bool
		extension, want time.Duration
	}{
		{false, time.Second, timeout},
		{false, time.Minute, time.Minute},
		{true, time.Minute, timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			k := &lock{Config: Config{Timeout: timeout, TimeoutGiven: tt.given, Quiet: true}}
			extension, end := context.WithTimeout(t.Context(), tt.extension)
			defer end()
			began := time.Now()
			bounded, cancel := k.recordContext(extension)
			defer cancel()
			<-bounded.Done()
			if got := time.Since(began); got != tt.want {
				t.Errorf("%+v: it ended after %s", tt, got)
			}
			if cause := context.Cause(bounded); !tt.given && cause != exit.Timeout(tt.want) {
				t.Errorf("%+v: it ended with %v, want a timeout", tt, cause)
			}
		})
	}
}
