package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/stream"
)

// defaultTimeout is the default of --timeout.
const defaultTimeout = 10 * time.Second

// defaultConnectTimeout is how long most subcommands retry while no node accepts a connection, unless --timeout is
// given. It is short, so that a command fails quickly if no node runs. During an election, or the restart of one
// node, other nodes still accept connections, so the longer defaultTimeout applies.
const defaultConnectTimeout = 500 * time.Millisecond

// connected makes a command of a function that needs the client of this run.
func (e *environment) connected(do func(ctx context.Context, c *client.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, ctx, done, err := e.connect(cmd.Context(), 0)
		if err != nil {
			return err
		}
		defer done()
		return do(ctx, c, args)
	}
}

// connect makes the client of this run, and bounds the run by --timeout and a wait. The
// caller calls done.
func (e *environment) connect(ctx context.Context, wait time.Duration) (c *client.Client, bounded context.Context, done func(), err error) {
	if c, err = e.client(client.WithConnectTimeout(e.connectTimeout)); err != nil {
		return nil, nil, nil, err
	}
	if e.idempotencyKey != "" {
		ctx = client.WithIdempotencyKey(ctx, e.idempotencyKey)
	}
	bounded, cancel := lock.WaitBound(ctx, wait, e.timeout)
	return c, bounded, func() { cancel(); c.Close() }, nil
}

// client creates a client from the global flags and the extra options. The caller must close it.
func (e *environment) client(extra ...client.Option) (*client.Client, error) {
	opts, err := e.clientOptions()
	if err != nil {
		return nil, err
	}
	// Create a throwaway client from the endpoints alone, so that an error here is known to be about the endpoints,
	// and not about a TLS or auth token file. Its log is discarded, because the warning about endpoints without TLS
	// was already printed when the flags were read.
	throwaway, err := client.New(e.endpoints, client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, exit.UsageError(fmt.Errorf("%s: %w", e.sources.Of("endpoints"), err))
	}
	throwaway.Close()
	// This logger prints only the client's warnings about auth token files and TLS files.
	c, err := client.New(e.endpoints, slices.Concat(opts, []client.Option{client.WithLogger(display.FileWarnings(e.stderr))}, extra)...)
	return c, exit.UsageError(err)
}

// clientTLS is for requests that bypass the client, with what the files have now; nil: the system's
// authorities, and no certificate.
func (e *environment) clientTLS() (*tls.Config, error) {
	if e.tls == (certs.Files{}) {
		return nil, nil
	}
	s, err := certs.Open(e.tls, certs.Options{Use: "client"})
	if err != nil {
		return nil, exit.UsageError(err)
	}
	return s.ClientConfig(), nil
}

// directClient gives a request that bypasses the client its auth token, and returns what to send it with.
func (e *environment) directClient(req *http.Request) (*http.Client, error) {
	token, err := e.bearerToken()
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	conf, err := e.clientTLS()
	if err != nil {
		return nil, err
	}
	return &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf, DisableKeepAlives: true},
		// Nodes never redirect, so don't follow a redirect. Go would send the auth token along to the same host, even
		// from https to http.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// clientOptions are those of every client of this run.
func (e *environment) clientOptions() ([]client.Option, error) {
	if (e.tls.Cert == "") != (e.tls.Key == "") {
		return nil, exit.UsageError(errors.New("--tls-cert and --tls-key go together: one of them is missing"))
	}
	token, err := e.bearerToken()
	if err != nil {
		return nil, err
	}
	auth := client.WithBearerToken(token)
	if e.tokenFile != "" {
		auth = client.WithBearerTokenFile(e.tokenFile)
	}
	return []client.Option{auth, client.WithTLSFiles(e.tls.CA, e.tls.Cert, e.tls.Key)}, nil
}

// bearerToken is --auth-token, or what --auth-token-file has now. A file that can be read only once
// counts as --auth-token from then on.
func (e *environment) bearerToken() (string, error) {
	switch {
	case e.tokenFile == "":
		return e.authToken, exit.UsageError(options.CheckToken(e.authToken, e.sources.Of("auth-token")))
	case e.authToken != "":
		return "", exit.UsageError(fmt.Errorf("%s and %s are both set: give one of them", e.sources.Of("auth-token"), e.sources.Of("auth-token-file")))
	}
	token, readableOnce, err := options.ReadToken(e.tokenFile)
	if err != nil {
		return "", exit.UsageError(fmt.Errorf("%s: %w", e.sources.Of("auth-token-file"), err))
	}
	if readableOnce {
		e.authToken, e.tokenFile = token, ""
	}
	return token, nil
}

// connectionVariables hand the flags on to a command that is run, wherever it goes to. It gets
// the path of a token file and not the token, which would go out of date.
func (e *environment) connectionVariables() (list []string) {
	if e.authToken != "" {
		list = append(list, "FENCEPOST_AUTH_TOKEN="+e.authToken)
	}
	for _, v := range [][2]string{{"AUTH_TOKEN_FILE", e.tokenFile}, {"TLS_CA", e.tls.CA}, {"TLS_CERT", e.tls.Cert}, {"TLS_KEY", e.tls.Key}} {
		if v[1] != "" {
			list = append(list, "FENCEPOST_"+v[0]+"="+absolute(v[1]))
		}
	}
	if config := os.Getenv("FENCEPOST_CONFIG"); config != "" && config != stream.Stdio { // the command inherits it, and may change its directory
		list = append(list, "FENCEPOST_CONFIG="+absolute(config))
	}
	return append(list, "FENCEPOST_ENDPOINTS="+strings.Join(e.endpoints, ","))
}

// absolute differs from filepath.Abs in leaving ".." to the kernel, which knows the symbolic links before it.
func absolute(path string) string {
	dir, err := os.Getwd()
	if err != nil || filepath.IsAbs(path) {
		return path
	}
	return strings.TrimSuffix(dir, "/") + "/" + strings.TrimPrefix(path, "./")
}
