package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/lock"
)

// defaultEndpoints are the nodes that 'make run' and 'make cluster' start.
func defaultEndpoints() (urls []string) {
	for i := range 3 {
		urls = append(urls, fmt.Sprintf("http://127.0.0.1:%d", devHTTPPort+i))
	}
	return urls
}

// defaultTimeout is the default of --timeout.
const defaultTimeout = 10 * time.Second

// connectTimeout is how long a command tries to reach any node at all. An election or
// the restart of one node does not count: others listen then.
const connectTimeout = 500 * time.Millisecond

// connected makes a command of a function that needs the client of this run.
func (e *environment) connected(do func(ctx context.Context, c *client.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, ctx, done, err := e.connect(cmd.Context())
		if err != nil {
			return err
		}
		defer done()
		return do(ctx, c, args)
	}
}

// connect makes the client of this run, and bounds the run by --timeout. The
// caller calls done.
func (e *environment) connect(ctx context.Context) (c *client.Client, bounded context.Context, done func(), err error) {
	return e.connectFor(ctx, 0)
}

// connectFor is connect for a run that may also wait for so long.
func (e *environment) connectFor(ctx context.Context, wait time.Duration) (c *client.Client, bounded context.Context, done func(), err error) {
	if c, err = e.client(e.untilConnected()...); err != nil {
		return nil, nil, nil, err
	}
	bounded, cancel := lock.WaitBound(ctx, wait, e.timeout)
	return c, bounded, func() { cancel(); c.Close() }, nil
}

// untilConnected ends what a person waits for where no node listens.
func (e *environment) untilConnected() []client.Option {
	if e.patient {
		return []client.Option{client.WithConnectTimeout(e.timeout)}
	}
	return []client.Option{client.WithConnectTimeout(connectTimeout)}
}

// client makes the client of this run. The caller closes it.
func (e *environment) client(more ...client.Option) (*client.Client, error) {
	opts, err := e.clientOptions()
	if err != nil {
		return nil, err
	}
	c, err := client.New(e.endpoints, append(opts, more...)...)
	if err != nil {
		return nil, exit.UsageError(fmt.Errorf("%s: %w", e.sources.Of("endpoints"), err))
	}
	return c, nil
}

// clientTLS is what https endpoints are spoken to with; nil: the system's authorities,
// and no certificate.
func (e *environment) clientTLS() (*tls.Config, error) {
	f := e.tls
	switch {
	case f == certs.Files{}:
		return nil, nil
	case (f.Cert == "") != (f.Key == ""):
		return nil, exit.UsageError(errors.New("--tls-cert and --tls-key go together: one of them is missing"))
	}
	s, err := certs.Open(f, certs.Options{Use: "client"})
	if err != nil {
		return nil, exit.UsageError(err)
	}
	return s.ClientConfig(), nil
}

// clientOptions are those of every client of this run.
func (e *environment) clientOptions() ([]client.Option, error) {
	conf, err := e.clientTLS()
	if err = cmp.Or(err, e.checkAuthToken()); err != nil {
		return nil, err
	}
	var opts []client.Option
	if conf != nil {
		opts = append(opts, client.WithTLS(conf))
	}
	if e.authToken != "" {
		opts = append(opts, client.WithBearerToken(e.authToken))
	}
	return opts, nil
}

// httpClient is for what the client package does not do.
func (e *environment) httpClient() (*http.Client, error) {
	conf, err := e.clientTLS()
	if err != nil || conf == nil {
		return http.DefaultClient, err
	}
	return &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf}}, nil
}

// checkAuthToken refuses a token that can't be sent, and says why without printing it.
func (e *environment) checkAuthToken() error {
	var why string
	switch token := e.authToken; {
	case !strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return nil
	case strings.TrimSpace(token) == "":
		why = "has only white space"
	case strings.HasPrefix(strings.ToLower(token), "bearer "):
		why = `begins with "Bearer": give the token alone`
	case strings.ContainsAny(token, "\r\n"):
		why = "has several lines: give the token alone"
	default:
		why = "has a space, or a character that is not visible ASCII: copy the token again"
	}
	return exit.UsageError(fmt.Errorf("%s %s", e.sources.Of("auth-token"), why))
}

// connectionVariables hand the flags on to a command that is run, wherever it goes to.
func (e *environment) connectionVariables() (list []string) {
	if e.authToken != "" {
		list = append(list, "FENCEPOST_AUTH_TOKEN="+e.authToken)
	}
	for _, v := range [][2]string{{"CA", e.tls.CA}, {"CERT", e.tls.Cert}, {"KEY", e.tls.Key}} {
		if v[1] != "" {
			path, _ := filepath.Abs(v[1]) // "" if nobody knows where this is
			list = append(list, "FENCEPOST_TLS_"+v[0]+"="+cmp.Or(path, v[1]))
		}
	}
	return append(list, "FENCEPOST_ENDPOINTS="+strings.Join(e.endpoints, ","))
}
