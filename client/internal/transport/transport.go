// Package transport sends single HTTP requests. It owns the connections, and knows about proxies.
// It neither chooses a node nor retries.
package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"time"
	"unicode"

	"fencepost/client/internal/clock"
	"fencepost/client/internal/credentials"
)

const (
	// maxAnswerBytes limits what is read of one response. The largest that a node sends is a page of a list of keys
	// with their values.
	maxAnswerBytes = 1 << 30
	// maxShownBytes is how much of a name or URL an error message quotes. Every valid name fits.
	maxShownBytes = 1 << 10
	dialTimeout   = time.Second
	// handshakeTimeout is longer than an attempt's timeout. So a slow TLS handshake continues after its attempt has
	// ended, and the next attempt can use the connection.
	handshakeTimeout = 8 * time.Second
	idleTimeout      = 90 * time.Second
	// waitingIdleTimeout is the short idle timeout of the Waiting pool. A NAT may drop a connection that is idle for
	// longer, and a waiting request would not notice, because it expects no response for a long time anyway.
	waitingIdleTimeout = 5 * time.Second
)

var errDialTimeout = fmt.Errorf("no connection within %s: %w", dialTimeout, context.DeadlineExceeded)

// Config says how to connect.
type Config struct {
	Credentials *credentials.Source // provides the auth token and the TLS files, and rereads them
	TLS         *tls.Config         // may be nil
	Custom      http.RoundTripper   // the application's own transport; may be nil
	Wrapper     *Wrapper            // the application's middleware around the transport; may be nil
}

// A Lookup returns the IP addresses to try for a DNS name.
type Lookup func(ctx context.Context, name string) ([]string, error)

// A Pool sends requests over its own set of connections. It is safe for concurrent use.
type Pool struct {
	config Config
	client http.Client
	proxy  func(*http.Request) (*url.URL, error) // nil if the pool uses no proxy
	usage  usage                                 // counts the open connections and the requests in flight

	// Waiting is a separate pool for requests that stay open for long, such as waits and watches. Its dials fail when
	// the process is nearly out of file descriptors, so that renewals can still connect. Its own Waiting field is nil.
	Waiting *Pool
}

// New returns a pool that connects to any host, through the environment's proxy if there is one.
func New(config Config, lookup Lookup) *Pool {
	return newPool(config, lookup, http.ProxyFromEnvironment)
}

// Direct returns a new pool that uses no proxy, and connects only to the addresses that lookup returns. Requests
// keep the name in their URL, for TLS and the Host header.
func (p *Pool) Direct(lookup Lookup) *Pool { return newPool(p.config, lookup, nil) }

// newPool returns a pool together with its Waiting pool.
func newPool(config Config, lookup Lookup, proxy func(*http.Request) (*url.URL, error)) *Pool {
	p := newSinglePool(config, dialer{lookup: lookup}, idleTimeout, proxy)
	p.Waiting = newSinglePool(config, dialer{lookup: lookup, control: refuseReservedDescriptor}, waitingIdleTimeout, proxy)
	return p
}

// newSinglePool returns a pool without a Waiting pool. idle is how long an unused connection stays open.
func newSinglePool(config Config, dialer dialer, idle time.Duration, proxy func(*http.Request) (*url.URL, error)) *Pool {
	p := &Pool{config: config}
	dialer.usage = &p.usage
	// Don't follow redirects. Nodes send none, so a redirect comes from another server, which must not get the auth
	// token.
	p.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	if config.Custom != nil {
		p.client.Transport = config.Wrapper.around(config.Custom)
		return p
	}
	p.proxy = proxy
	// Credentials.Transport makes the transport follow changes of the TLS files.
	base := config.Credentials.Transport(&http.Transport{
		Proxy:               proxy,
		DialContext:         dialer.dial,
		TLSClientConfig:     config.TLS,
		TLSHandshakeTimeout: handshakeTimeout,
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     idle,
		DisableCompression:  true,
	})
	p.client.Transport = config.Wrapper.around(base)
	return p
}

// A dialer makes the connections of a pool.
type dialer struct {
	lookup  Lookup
	usage   *usage                                                      // counts the pool's open connections
	control func(network, address string, socket syscall.RawConn) error // as in net.Dialer; may be nil
}

// dial connects to address. If its host is a DNS name, dial tries the name's IP addresses in order, and returns the
// first connection that succeeds, or else the first error.
func (d dialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if ctx.Value(withoutDial{}) != nil { // the request may only use an idle connection
		return nil, ErrNoIdleConnection
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	ips := []string{host}
	if isName(host) {
		ips, err = d.lookup(ctx, host)
	}
	for _, ip := range ips {
		conn, dialErr := d.connect(ctx, network, net.JoinHostPort(ip, port))
		if dialErr == nil {
			return d.usage.count(conn), nil
		}
		err = cmp.Or(err, dialErr)
	}
	return nil, err
}

// connect dials one IP address, for at most dialTimeout.
func (d dialer) connect(ctx context.Context, network, address string) (net.Conn, error) {
	// clock.WithTimeout is like context.WithTimeout, but allows extra time if this process was stalled.
	dialCtx, timeout := clock.WithTimeout(ctx, dialTimeout)
	defer timeout.Cancel(nil)
	dialer := net.Dialer{KeepAlive: 15 * time.Second, Control: d.control}
	conn, err := dialer.DialContext(dialCtx, network, address)
	// The dialer reports the timeout of clock.WithTimeout as a cancellation, so replace that error.
	if failure, ok := err.(*net.OpError); ok && context.Cause(dialCtx) == context.DeadlineExceeded {
		failure.Err = errDialTimeout
	}
	return conn, err
}

// isName reports whether host is a DNS name rather than an IP address.
func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return host != "" && err != nil
}

// NameToResolve returns the DNS name in a base URL, if the client should resolve the name itself and choose among its
// addresses. It returns "" for an IP address, and if a proxy or the application's transport resolves the name.
func (p *Pool) NameToResolve(base string) string {
	u, err := url.Parse(base)
	if err != nil || p.config.Custom != nil || p.DescribeProxy(&http.Request{URL: u}) != "" {
		return ""
	}
	name := u.Hostname()
	international := strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII })
	if !isName(name) || international { // only net/http can convert a non-ASCII name to its DNS form
		return ""
	}
	return name
}

// DescribeProxy describes, for an error message, the proxy that req goes through. It omits the proxy's credentials, and
// returns "" if there is no proxy.
func (p *Pool) DescribeProxy(req *http.Request) string {
	if p.proxy == nil {
		return ""
	}
	u, err := p.proxy(req)
	if err != nil || u == nil {
		return ""
	}
	return fmt.Sprintf("proxy %s (from %s_proxy)", u.Host, req.URL.Scheme)
}

// NewRequest returns a request that carries the auth token, if the client has one.
func (p *Pool) NewRequest(ctx context.Context, method, url string, body io.Reader) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, err
	}
	p.config.Credentials.Authorize(req)
	return req, nil
}

// Send sends req, and returns the response as soon as its header has arrived. The caller must close the body. If the
// request went through a proxy, the error names the proxy.
func (p *Pool) Send(req *http.Request) (*http.Response, error) {
	resp, err := p.client.Do(req)
	p.config.Credentials.Observe(req, resp) // rereads the credentials' files if they may have been refused
	if failure, ok := errors.AsType[*url.Error](err); ok {
		failure.URL = Abbreviate(failure.URL)
		if errors.Is(err, http.ErrSchemeMismatch) {
			err = fmt.Errorf("the server at %s does not speak TLS: to use it unencrypted, write its endpoint with http:// (%w)", req.URL.Host, failure.Err)
		}
		if proxy := p.DescribeProxy(req); proxy != "" {
			err = fmt.Errorf("through %s: %w", proxy, err)
		}
	}
	return resp, err
}

// Exchange sends a request, and reads the whole body of its response.
func (p *Pool) Exchange(req *http.Request) (*http.Response, []byte, error) {
	p.usage.requests.Add(1)
	defer p.usage.requests.Add(-1)
	resp, err := p.Send(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes))
	if err != nil {
		return nil, nil, fmt.Errorf("read answer of %s: %w", req.URL.Host, err)
	}
	return resp, body, nil
}

// RoundTrip passes req directly to the transport, and leaves the response untouched, as a protocol upgrade needs.
func (p *Pool) RoundTrip(req *http.Request) (*http.Response, error) {
	return p.client.Transport.RoundTrip(req)
}

// CloseIdle closes the connections that carry no request.
func (p *Pool) CloseIdle() {
	p.client.CloseIdleConnections()
	if p.Waiting != nil {
		p.Waiting.CloseIdle()
	}
}

// Abbreviate shortens a name or URL that is too long for an error message. It returns a short one unchanged.
func Abbreviate(s string) string {
	if len(s) <= maxShownBytes {
		return s
	}
	return fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(s[:maxShownBytes], ""), len(s))
}
