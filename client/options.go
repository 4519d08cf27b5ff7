package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"fencepost/client/internal/credentials"
)

// The defaults of [WithAttemptTimeout], [WithConnectTimeout] and [WithPatience].
const (
	DefaultAttemptTimeout = 2 * time.Second
	DefaultConnectTimeout = 10 * time.Second
	DefaultPatience       = 30 * time.Second
)

// An Option configures a [Client]. Pass it to [New].
type Option func(*Client) error

// WithAttemptTimeout sets how long a call waits for one node before it tries another.
// A slow cluster is still usable: a call still succeeds if each answer takes up to four times this timeout.
// The exceptions are [Client.Renew], and a client with [WithoutRetry]: they don't wait for late answers.
func WithAttemptTimeout(d time.Duration) Option {
	return func(c *Client) error {
		c.config.calls.AttemptTimeout = d
		return mustBePositive("attempt timeout", d)
	}
}

// WithConnectTimeout sets how long a call is retried while no node accepts a connection.
// It then fails with [ErrUnavailable]. Raise it if your program may start before the cluster does.
//
// The default does not apply to a watch or to a [Wait] of [Forever]: they have this limit only if you pass this option.
// An [Election] keeps trying regardless.
func WithConnectTimeout(d time.Duration) Option {
	return func(c *Client) error {
		c.config.calls.ConnectTimeout = d
		c.config.calls.EndlessConnectTimeout = d // for watches and waits of Forever, which have no limit by default
		return mustBePositive("connect timeout", d)
	}
}

// WithPatience sets how long a call is retried if its context has no deadline. An acquire gets this time
// in addition to its [Wait]. A watch has its own limit, the field Patience of [Watch].
func WithPatience(d time.Duration) Option {
	return func(c *Client) error {
		c.config.calls.Patience = d
		c.config.patienceGiven = true // the patience then also limits the retries that record a job's success (DoOnce)
		return mustBePositive("patience", d)
	}
}

// WithMargin sets how long before the end of its TTL the client reports a lease as lost, if it could not
// renew it. The margin must cover the time that your work needs to stop, plus the time by which this
// machine's clock may fall behind the cluster's during one TTL.
//
// The default is a tenth of the TTL, and at least 10 ms. The rates of real clocks differ by less than a thousandth.
func WithMargin(d time.Duration) Option {
	return func(c *Client) error {
		c.config.margin = d
		return mustBePositive("margin", d)
	}
}

func mustBePositive(name string, d time.Duration) error {
	if d <= 0 {
		return fmt.Errorf("%s must be positive, not %s", name, d)
	}
	return nil
}

// WithoutRetry makes every call a single attempt. Background renewals are still retried.
func WithoutRetry() Option {
	return func(c *Client) error {
		c.config.calls.NoRetry = true
		return nil
	}
}

// WithBearerToken authenticates every request with this token, in an Authorization header.
// White space around the token, such as the last newline of a file, is dropped.
// With a token, a URL without a scheme means https, except on loopback: see [New].
func WithBearerToken(token string) Option {
	return func(c *Client) error {
		cleaned, err := credentials.CleanToken(token)
		if err != nil {
			return err
		}
		if token != "" && cleaned == "" {
			return errors.New("bearer token has only white space")
		}
		c.config.credentials.Token = cleaned
		return nil
	}
}

// WithBearerTokenFile is like [WithBearerToken], but reads the token from a file. You can replace the file
// while the client runs: see Credentials in the package documentation. An empty path means no file.
// [New] fails if the file has no token, or if WithBearerToken gives one as well.
func WithBearerTokenFile(path string) Option {
	return func(c *Client) error {
		c.config.credentials.TokenFile = path
		return nil
	}
}

// WithTLS sets the TLS configuration, such as the CAs to trust and a client certificate.
// For files that change, use [WithTLSFiles].
func WithTLS(conf *tls.Config) Option {
	return func(c *Client) error {
		c.config.credentials.TLS = conf
		return nil
	}
}

// WithTLSFiles reads the CAs to trust, and a client certificate with its key, from PEM files. You can replace
// the files while the client runs: see Credentials in the package documentation.
//
// If ca is empty, the system's CAs are used. cert and key may both be empty. Other settings can come from
// [WithTLS]. [New] fails if a file can't be used.
func WithTLSFiles(ca, cert, key string) Option {
	return func(c *Client) error {
		c.config.credentials.CAFile = ca
		c.config.credentials.CertFile = cert
		c.config.credentials.KeyFile = key
		return nil
	}
}

// WithTransport replaces the HTTP transport, for tests and unusual networks. The client can't tell whether
// your transport has sent a request that failed, so such a change counts as [ErrUnknown], not [ErrUnavailable].
// Nor can it see your transport's TLS settings, so write https:// in the endpoints. For tracing, use [WithTransportWrapper].
//
// Over HTTP/2, as to a proxy, all retries share one connection, and a lease is lost if that one goes silent.
// So set SendPingTimeout and PingTimeout in [http.Transport.HTTP2], each to at most a tenth of the TTL.
func WithTransport(rt http.RoundTripper) Option {
	return func(c *Client) error {
		c.config.calls.CustomTransport = true
		c.config.transport = rt
		if rt == nil {
			c.config.transport = http.DefaultTransport
		}
		return nil
	}
}

// WithTransportWrapper puts your RoundTripper, such as one for tracing, around the client's own transport.
// The client still rereads its TLS files, keeps connections for renewals, and fails over.
// It sends every call as an ordinary HTTP request, which is slower for a busy client.
//
// [New] calls wrap once. If you repeat the option, the last wrapper is the outermost. A call's requests have the
// values of its context. Background requests, such as renewals, pass through the wrapper without them.
//
// The wrapper must send only through next, and keep the request's headers. It should leave retries to the client.
// If it resends a request or replaces its result, the client can't know what was sent. A change that fails then
// counts as [ErrUnknown], unless the cluster's answer shows that no attempt was applied.
func WithTransportWrapper(wrap func(next http.RoundTripper) http.RoundTripper) Option {
	return func(c *Client) error {
		if wrap == nil {
			return errors.New("transport wrapper must not be nil")
		}
		c.config.wrappers = append(c.config.wrappers, wrap)
		return nil
	}
}

// WithLogger sets where the client logs. It warns of lost leases, failed releases, waits that reach no node, and
// credential files that can't be used. It logs a hook's panic at level Error, and a failed renewal at Info.
//
// By default, warnings and errors go to [slog.Default]. To log nothing, pass slog.New(slog.DiscardHandler).
func WithLogger(l *slog.Logger) Option {
	return func(c *Client) error {
		if l == nil {
			return errors.New("logger must not be nil")
		}
		c.config.log = l
		return nil
	}
}

// WithHooks sets functions that are called when a lease is waited for, acquired, renewed, lost or released.
func WithHooks(h Hooks) Option {
	return func(c *Client) error {
		c.config.hooks = h
		return nil
	}
}
