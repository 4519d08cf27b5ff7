package client

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"fencepost/client/internal/background"
	"fencepost/client/internal/call"
	"fencepost/client/internal/clock"
	"fencepost/client/internal/credentials"
	"fencepost/client/internal/defaultlog"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/fixture"
	"fencepost/client/internal/transport"
	"fencepost/internal/endpointlist"
)

// closeTimeout is how long Close waits for releases that are running in the background.
const closeTimeout = time.Second

// A Client calls a cluster through any of its nodes, and renews the leases that it has acquired.
// It is safe for concurrent use. Close it when you no longer need it.
type Client struct {
	config config
	caller *call.Caller // sends requests, with retries and failover
	keeper *keeper      // renews leases
}

// New returns a client for the nodes at these base URLs, such as https://10.0.0.1:7001 or
// https://proxy/fencepost. One string may hold several URLs, separated by commas.
//
// A URL without a scheme means https if you give [WithTLS] or [WithTLSFiles], or if another URL is https.
// New then logs a warning that names any http URLs. URLs without a scheme also mean https if you give an auth
// token, and one of them is not localhost, 127.x.x.x or [::1]. Otherwise, they mean http.
//
// New does not connect. The first call goes to the first URL. Each address of a DNS name counts as a node.
// While the client is in use, it also learns the other members of the cluster, and uses those that it
// can reach if all the given nodes fail.
func New(urls []string, opts ...Option) (*Client, error) {
	c := &Client{config: defaultConfig()}
	for _, option := range opts {
		if err := option(c); err != nil {
			return nil, err
		}
	}
	settings := c.config.schemeSettings()
	bases, err := endpoints.Parse(urls, settings)
	if err != nil {
		return nil, err
	}
	caller, err := newCaller(bases, c.config)
	if err != nil {
		return nil, err
	}
	if endpointlist.AsksForTLS(urls, settings) {
		warnOfClearText(bases, c.config.log)
	}
	c.caller = caller
	c.keeper = newKeeper(caller, c.config.hooks)
	// If a URL belongs to a test node of package fenceposttest, let the test revoke or extend this client's leases.
	// Outside tests, this does nothing.
	fixture.Join(bases, fixtureKeeper{c.keeper})
	return c, nil
}

// newCaller builds the Caller that sends a client's requests. bases are the base URLs of the nodes.
func newCaller(bases []string, config config) (*call.Caller, error) {
	if config.transport != nil && config.credentials.HasTLSFiles() {
		return nil, errors.New("TLS files can't be used with a transport of your own: use WithTransportWrapper in place of WithTransport")
	}
	wrapper, err := transport.NewWrapper(config.wrappers)
	if err != nil {
		return nil, err
	}
	source, err := credentials.Open(config.credentials, config.log) // supplies the current auth token and TLS settings
	if err != nil {
		return nil, err
	}
	tasks := background.New() // tracks the client's goroutines, for Close
	nodes := endpoints.NewSet(bases, transport.Config{Credentials: source, TLS: config.credentials.TLS, Custom: config.transport, Wrapper: wrapper}, tasks)
	return &call.Caller{
		Config:      config.calls,
		Nodes:       nodes,
		Discovery:   endpoints.NewDiscovery(nodes, tasks), // keeps nodes up to date with DNS and the member list
		Credentials: source,
		Tasks:       tasks,
		Log:         config.log,
		Now:         clock.Now,
	}, nil
}

// warnOfClearText logs a warning that names the http endpoints, if there are any.
func warnOfClearText(bases []string, log *slog.Logger) {
	var plain []string
	for _, base := range bases {
		if !endpointlist.UsesTLS(base) && !slices.Contains(plain, base) {
			plain = append(plain, base)
		}
	}
	if len(plain) > 0 {
		log.Warn("endpoint " + strings.Join(plain, ", ") +
			" does not use TLS, so requests and any auth token travel in clear text; write it with https://")
	}
}

// schemeSettings returns the settings that decide the scheme of a URL that has none.
// A transport from WithTransport is not a TLS setting, because the client can't see how it is configured.
func (c config) schemeSettings() endpointlist.Settings {
	return endpointlist.Settings{
		TLS:       c.credentials.TLS != nil || c.credentials.HasTLSFiles(),
		AuthToken: c.credentials.Token != "" || c.credentials.TokenFile != "",
	}
}

// Close stops renewing. Every lease that the client holds is reported as lost, with an error that
// matches [ErrClosed], and a new [Client.Acquire] fails.
//
// Close does not interrupt a call that is waiting for a lease, such as an [Election.Run] that does not lead yet.
// That call stays in the queue until its turn, and fails only then. To end it sooner, cancel its context.
//
// Close releases no lease, because it can't know whether the work under it has stopped. Each lease ends
// when its TTL runs out, or when you release it, which also works after Close. Other calls keep working, too,
// except [Client.Mirror], which ends with ErrClosed.
//
// Close waits for the client's goroutines, except those that run [Hooks]. That takes at most a second.
// It always returns nil, and may be called more than once.
func (c *Client) Close() error {
	c.keeper.close()
	c.caller.Tasks.Wait(closeTimeout)
	c.caller.Nodes.CloseIdle()
	return nil
}

// config is what the options set.
type config struct {
	calls       call.Config        // timeouts and retries
	credentials credentials.Config // the auth token and the TLS settings
	transport   http.RoundTripper  // from WithTransport; nil means the client's own transport
	margin      time.Duration      // from WithMargin; 0 means the default, which depends on each lease's TTL
	holder      string             // the holder label of acquires without the option Holder
	log         *slog.Logger
	hooks       Hooks
	wrappers    []func(http.RoundTripper) http.RoundTripper // from WithTransportWrapper

	patienceGiven bool // the application has called WithPatience, so calls.Patience is not just the default
}

func defaultConfig() config {
	return config{
		calls:  call.Config{AttemptTimeout: DefaultAttemptTimeout, ConnectTimeout: DefaultConnectTimeout, Patience: DefaultPatience},
		holder: defaultHolder(),
		log:    defaultlog.New(),
	}
}

// defaultHolder returns the label HOST/PID-RANDOM. The random part tells containers apart that have the same
// host name, and all run as process 1.
func defaultHolder() string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "unknown"
	}
	return fmt.Sprintf("%.100s/%d-%s", strings.ToValidUTF8(host, "?"), os.Getpid(), strings.ToLower(rand.Text()[:6]))
}
