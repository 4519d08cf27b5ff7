package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

type middleware func(next http.RoundTripper, r *http.Request) (*http.Response, error)

func wrapped(m middleware) Option {
	return WithTransportWrapper(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) { return m(next, r) })
	})
}

func passOn(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	return next.RoundTrip(r)
}

func replaceContext(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	return next.RoundTrip(r.WithContext(context.Background()))
}

func detachContext(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	return next.RoundTrip(r.WithContext(context.WithoutCancel(r.Context())))
}

// sendCopy sends a copy of a request under another context, and drops the result.
func sendCopy(via http.RoundTripper, r *http.Request) {
	copied := r.Clone(context.Background())
	copied.Close = true
	if r.GetBody != nil {
		copied.Body = must(r.GetBody())
	}
	if resp, err := via.RoundTrip(copied); err == nil {
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
}

func resend(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	sendCopy(next, r)
	return next.RoundTrip(r)
}

func answerAfterSending(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	sendCopy(next, r)
	return &http.Response{StatusCode: http.StatusTooManyRequests, Body: http.NoBody}, nil
}

func TestP10_AWrapperHidesNoAppliedChange(t *testing.T) {
	t.Parallel()
	for name, m := range map[string]middleware{
		"resends": resend,
		"fails after sending": func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			sendCopy(next, r)
			return nil, errors.New("broken")
		},
		"answers by itself after sending": answerAfterSending,
		"sends by other means": func(_ http.RoundTripper, r *http.Request) (*http.Response, error) {
			sendCopy(new(http.Transport), r)
			return nil, errors.New("broken")
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, ok(`{"released":true}`), noLeader)
			c := newClient(t, []string{n.URL}, wrapped(m), WithoutRetry(), WithAttemptTimeout(time.Minute))
			_, err := c.Release(t.Context(), "a", 7)
			checkOutcome(t, err, ErrUnknown)
			if len(n.requests()) == 0 {
				t.Error("the node got no request")
			}
		})
	}
}

func TestP10_AWrapperThatSendsOnceChangesNoOutcome(t *testing.T) {
	t.Parallel()
	for _, m := range []middleware{passOn, replaceContext, detachContext} {
		for url, want := range map[string]error{
			testtools.DeadURL(t):     ErrUnavailable,
			newNode(t, noLeader).URL: ErrUnavailable,
			newNode(t, cut).URL:      ErrUnknown,
		} {
			c := newClient(t, []string{url}, wrapped(m), WithoutRetry(), WithAttemptTimeout(time.Minute))
			_, err := c.Release(t.Context(), "a", 7)
			checkOutcome(t, err, want)
		}
	}
}

func TestP10_AWrapperCannotSendAfterItHasReturned(t *testing.T) {
	t.Parallel()
	late := make(chan func() error, 1)
	c := newClient(t, []string{testtools.DeadURL(t)}, WithoutRetry(), wrapped(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodPost {
			late <- func() error {
				_, err := replaceContext(next, r)
				return err
			}
		}
		return next.RoundTrip(r)
	}))
	_, err := c.Release(t.Context(), "a", 7)
	checkOutcome(t, err, ErrUnavailable)
	send := <-late
	if err := send(); !strings.Contains(fmt.Sprint(err), "before it returns") {
		t.Errorf("got %v", err)
	}
}

func TestAWrappedClientFailsOver(t *testing.T) {
	t.Parallel()
	for _, m := range []middleware{passOn, replaceContext, detachContext, resend} {
		urls := []string{testtools.DeadURL(t), newNode(t, silent).URL, newNode(t, ok(granted)).URL}
		c := newClient(t, urls, wrapped(m), WithAttemptTimeout(200*time.Millisecond))
		if _, err := c.Grant(within(t, time.Minute), "a"); err != nil {
			t.Error(err)
		}
	}
}

func TestAWrappedClientRereadsItsTLSFiles(t *testing.T) {
	t.Parallel()
	r := newTLSRig(t, "127.0.0.1")
	c := r.client(r.url, wrapped(passOn))
	r.want(c, "at first", "first")
	cert, key := r.authority.Issue(t.TempDir(), "second", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	writeFile(t, r.cert, textOf(cert))
	writeFile(t, r.key, textOf(key))
	r.want(c, "replaced", "second")
}

func TestAWrappedWaitTakesNoConnectionOfRenewals(t *testing.T) {
	t.Parallel()
	n := newNode(t, ok(granted))
	c := newClient(t, []string{n.URL}, wrapped(replaceContext), WithAttemptTimeout(time.Minute))
	must(c.Renew(t.Context(), "a", 7, 0))
	must(c.Grant(t.Context(), "a", Wait(time.Second)))
	asked := n.requests()
	for _, r := range asked {
		if strings.HasSuffix(r.URL.Path, "/acquire") && r.RemoteAddr == asked[0].RemoteAddr {
			t.Error("the wait has used the renewal's connection")
		}
	}
}

func TestWrappersSeeEveryCallOfABusyClientWithItsContext(t *testing.T) {
	t.Parallel()
	type key struct{}
	var seen atomic.Int64
	count := wrapped(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
		if r.Context().Value(key{}) != nil {
			seen.Add(1)
		}
		return next.RoundTrip(r)
	})
	r := newStreamRig(t, (*httptest.Server).Start)
	c := newClient(t, []string{r.URL}, count, count, WithAttemptTimeout(time.Minute))
	const calls = 300
	for range calls {
		if _, err := c.Get(context.WithValue(t.Context(), key{}, true), "none"); !errors.Is(err, ErrNotFound) {
			t.Fatal(err)
		}
	}
	if seen.Load() < 2*calls || r.upgrades.Load() != 0 {
		t.Errorf("two wrappers saw %d requests of %d calls, and the node %d upgrades", seen.Load(), calls, r.upgrades.Load())
	}
}

func TestNewRefusesANilWrapper(t *testing.T) {
	for _, wrap := range []func(http.RoundTripper) http.RoundTripper{nil, func(http.RoundTripper) http.RoundTripper { return nil }} {
		if _, err := New([]string{"127.0.0.1:1"}, WithTransportWrapper(wrap)); !strings.Contains(fmt.Sprint(err), "transport wrapper") {
			t.Errorf("got %v", err)
		}
	}
}

func TestP10_AWrapperHidesNoRestore(t *testing.T) {
	t.Parallel()
	n := newNode(t, ok(`{"restored":true}`))
	c := newClient(t, []string{n.URL}, WithoutRetry(), wrapped(answerAfterSending))
	open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("backup")), nil }
	_, err := c.Restore(t.Context(), 6, open, RestoreOptions{})
	checkOutcome(t, err, ErrUnknown)
}
