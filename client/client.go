package client

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultAttemptTimeout is how long a call waits for one node before it asks another, so that
// a node that has stopped costs a call this long and not its whole context.
const DefaultAttemptTimeout = 2 * time.Second

// DefaultConnectTimeout is how long a call tries to reach any node at all.
const DefaultConnectTimeout = 10 * time.Second

// A Client calls a cluster through any of its nodes, and keeps the leases that it
// has acquired. It is safe for concurrent use; the caller must Close it.
type Client struct {
	nodes   endpoints
	names   resolver
	keep    keeper
	http    *http.Client
	own     *http.Transport
	foreign bool // the caller's transport is used in place of own
	bearer  string
	files   credentialFiles
	attempt time.Duration
	margin  time.Duration // 0: by the TTL
	connect time.Duration // 0: the default
	patient time.Duration // with calls without a deadline
	once    bool
	holder  string       // for those who give none
	log     *slog.Logger // nil: none
	hooks   Hooks
	clocks  func() instant
	clock   atomic.Pointer[clusterClock] // nil: not known
	keys    atomic.Uint64                // how many were made
	lanes   lanes

	life   context.Context // ends with Close: of everything that runs in the background
	end    context.CancelFunc
	errand sync.WaitGroup // what Close waits for
}

// An Option changes how a Client works.
type Option func(*Client) error

// WithAttemptTimeout sets how long a call waits for one node before it asks another;
// DefaultAttemptTimeout otherwise. Unless the client is [WithoutRetry], every call but
// [Client.Renew] still succeeds if each answer takes up to four times as long.
func WithAttemptTimeout(d time.Duration) Option {
	return func(c *Client) error {
		if d <= 0 {
			return fmt.Errorf("attempt timeout must be positive, not %s", d)
		}
		c.attempt = d
		return nil
	}
}

// WithConnectTimeout ends a call as ErrUnavailable if no endpoint has taken a connection
// for so long. A program that may start before its cluster needs more than DefaultConnectTimeout.
// Watches and a Wait of [Forever] have this limit only if it is set; an [Election] never has.
func WithConnectTimeout(d time.Duration) Option {
	return func(c *Client) error {
		if d <= 0 {
			return fmt.Errorf("connect timeout must be positive, not %s", d)
		}
		c.connect = d
		return nil
	}
}

// DefaultPatience is how long a call without a deadline is retried.
const DefaultPatience = 30 * time.Second

// WithPatience sets how long a call is retried whose context has no deadline, beyond its
// [Wait]; DefaultPatience otherwise. A Wait of [Forever] has no limit.
func WithPatience(d time.Duration) Option {
	return func(c *Client) error {
		if d <= 0 {
			return fmt.Errorf("patience must be positive, not %s", d)
		}
		c.patient = d
		return nil
	}
}

// WithoutRetry makes every call a single attempt.
func WithoutRetry() Option {
	return func(c *Client) error { c.once = true; return nil }
}

// WithBearerToken sends an Authorization header with every request. White space around
// the token, such as a file's last newline, is dropped.
func WithBearerToken(token string) Option {
	return func(c *Client) error {
		var err error
		if c.bearer, err = cleanToken(token); err == nil && token != "" && c.bearer == "" {
			return errors.New("bearer token has only white space")
		}
		return err
	}
}

// WithTransport replaces the transport, for tests and for unusual networks. What
// it fails with counts as perhaps applied, since only our own is known to tell
// whether a request has left.
func WithTransport(rt http.RoundTripper) Option {
	return func(c *Client) error { c.http.Transport, c.foreign = rt, true; return nil }
}

// WithTLS sets what https endpoints are verified with, and the certificate that is shown
// to those that ask for one. For files that change, use [WithTLSFiles].
func WithTLS(conf *tls.Config) Option {
	return func(c *Client) error { c.own.TLSClientConfig = conf; return nil }
}

// WithLogger logs lost leases, failed renewals and panics of hooks; nothing is
// logged otherwise.
func WithLogger(l *slog.Logger) Option {
	return func(c *Client) error {
		if l == nil {
			return errors.New("logger must not be nil")
		}
		c.log = l
		return nil
	}
}

// WithHooks has these functions called.
func WithHooks(h Hooks) Option {
	return func(c *Client) error { c.hooks = h; return nil }
}

// WithMargin sets how long before the end of a lease, as this process counts it,
// the lease is given up. It has to cover how much slower than the cluster's clock
// the own one may run, in a whole TTL, and what the program needs to stop after
// it was told. Otherwise it is a tenth of the TTL, at least 10 ms: enough for a
// clock that is slow by a tenth, where real ones differ by less than a
// thousandth.
func WithMargin(d time.Duration) Option {
	return func(c *Client) error {
		if d <= 0 {
			return fmt.Errorf("margin must be positive, not %s", d)
		}
		c.margin = d
		return nil
	}
}

// New makes a client for the nodes at these base URLs, such as https://10.0.0.1:7001 or
// https://proxy/fencepost; without a scheme, http:// is meant. One string may hold several,
// separated by commas. The first is asked first. New does not connect. Each address of a DNS
// name counts as a node. While it is in use, the client asks for the members in the background,
// and goes on with them should all endpoints fail; those that can't be reached from here are left out.
func New(endpoints []string, opts ...Option) (*Client, error) {
	bases, err := baseURLs(endpoints)
	if err != nil {
		return nil, err
	}
	c := &Client{
		attempt: DefaultAttemptTimeout, patient: DefaultPatience, own: newTransport(), holder: defaultHolder(),
		clocks: readClocks,
	}
	c.http = &http.Client{
		Transport: c.own,
		// Nothing that we ask for is moved: a redirect comes from something that
		// is not fencepost, and must not be handed our token.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	c.own.Proxy, c.own.DialContext = http.ProxyFromEnvironment, c.dial
	for _, o := range opts {
		if err := o(c); err != nil {
			return nil, err
		}
	}
	if err := c.openFiles(); err != nil {
		return nil, err
	}
	c.names = resolver{keep: &c.keep, found: c.nodes.resolved, records: make(map[string]*record)}
	c.nodes.pin = c.pin
	for _, base := range bases {
		c.nodes.configure(base)
	}
	c.life, c.end = context.WithCancel(context.Background())
	c.keep.init(c)
	return c, nil
}

// closing is how long Close lets run what is still given back in the background.
const closing = time.Second

// Close stops the keeping of leases: all that are held are signalled as lost, with
// ErrClosed as the cause, and [Client.Acquire] is refused from then on. It releases
// none of them, since it cannot know whether the work under them has stopped: each
// ends by its TTL, or at once by a Release before (or after) the Close. Other calls
// go on, and can still be made; one that is unanswered on a stream after a second is retried. It returns once nothing of the client runs any
// more, but hooks; that takes at most a second, never fails, and can be repeated.
func (c *Client) Close() error {
	c.keep.close()
	late := time.AfterFunc(closing, c.end)
	defer late.Stop()
	c.errand.Wait()
	c.end()
	c.closeIdleConnections()
	return nil
}

func (c *Client) logger() *slog.Logger {
	if c.log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return c.log
}

// defaultHolder is a label that tells processes apart, also those in containers
// that all are process 1 of a host of the same name.
func defaultHolder() string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "unknown"
	}
	return fmt.Sprintf("%.100s/%d-%s", strings.ToValidUTF8(host, "?"), os.Getpid(), strings.ToLower(rand.Text()[:6]))
}

type keyInContext struct{}

// WithIdempotencyKey makes the one mutation that is called with this context use
// the given key (1 to 128 visible ASCII) in place of a random one. A repetition
// with the same arguments within ten minutes is applied once and tells that
// outcome (P11). An acquire that another process may repeat needs a [Holder]: the
// default one is different in each process.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, keyInContext{}, key)
}
