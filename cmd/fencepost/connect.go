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
	"fencepost/internal/endpointlist"
)

// This file turns the global flags (endpoints, auth token, TLS files, timeout) into a client of the cluster.

// defaultTimeout is the default of --timeout.
const defaultTimeout = 10 * time.Second

// defaultConnectTimeout is how long most subcommands retry while no node accepts a connection, unless --timeout is
// given. It is short, so that a command fails quickly if no node runs. During an election, or the restart of one
// node, other nodes still accept connections, so the longer defaultTimeout applies.
const defaultConnectTimeout = 500 * time.Millisecond

// noExtraTime is the argument of connect for a call that has to end within --timeout.
const noExtraTime time.Duration = 0

// connected returns a cobra RunE function that creates a client, calls do with it, and closes the client. The context
// that do gets expires after --timeout.
func (e *environment) connected(do func(ctx context.Context, c *client.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, ctx, done, err := e.connect(cmd.Context(), noExtraTime)
		if err != nil {
			return err
		}
		defer done()
		return do(ctx, c, args)
	}
}

// connect creates a client, and the context bounded, which expires after wait plus --timeout and carries any
// --idempotency-key. wait is extra time for a call that takes long, such as an acquire that waits in a queue. If wait
// is client.Forever, the context has no deadline. The caller must call done, which cancels the context and closes the
// client.
func (e *environment) connect(ctx context.Context, wait time.Duration) (c *client.Client, bounded context.Context, done func(), err error) {
	if c, err = e.newClient(client.WithConnectTimeout(e.connectTimeout)); err != nil {
		return nil, nil, nil, err
	}
	if e.idempotencyKey != "" {
		ctx = client.WithIdempotencyKey(ctx, e.idempotencyKey)
	}
	bounded, cancel := lock.WaitBound(ctx, wait, e.timeout)
	return c, bounded, func() { cancel(); c.Close() }, nil
}

// newClient creates a client from the global flags and the extra options. The caller must close it.
func (e *environment) newClient(extra ...client.Option) (*client.Client, error) {
	opts, err := e.clientOptions()
	if err != nil {
		return nil, err
	}
	if err := checkEndpoints(e.endpoints); err != nil {
		// e.sources.Of names what has set a flag: the flag itself, an environment variable, or a line of --config.
		return nil, exit.UsageError(fmt.Errorf("%s: %w", e.sources.Of("endpoints"), err))
	}
	// This logger prints only the client's warnings about auth token files and TLS files.
	c, err := client.New(e.endpoints, slices.Concat(opts, []client.Option{client.WithLogger(display.FileWarnings(e.stderr))}, extra)...)
	return c, exit.UsageError(err) // nil if err is nil
}

// checkEndpoints returns an error if the client would refuse these endpoints. It creates a throwaway client from them
// alone, so that the error can't be about a TLS or auth token file. That client's log is discarded, because the
// commands print their own warning about endpoints without TLS.
func checkEndpoints(endpoints []string) error {
	throwaway, err := client.New(endpoints, client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	return throwaway.Close()
}

// schemeSettings returns the settings that decide the scheme of an endpoint that has none.
func (e *environment) schemeSettings() endpointlist.Settings {
	return endpointlist.Settings{
		TLS:       e.tls != certs.Files{},
		AuthToken: e.authToken != "" || e.tokenFile != "",
	}
}

// clientTLS reads the TLS files, and returns the configuration for HTTP requests that bypass package client. Without
// TLS flags it returns nil, which means the system's CAs and no client certificate.
func (e *environment) clientTLS() (*tls.Config, error) {
	if e.tls == (certs.Files{}) {
		return nil, nil
	}
	s, err := certs.Open(e.tls, certs.Options{Use: "client"}) // the option Use is only a label for messages
	if err != nil {
		return nil, exit.UsageError(err)
	}
	return s.ClientConfig(), nil
}

// authorizedHTTPClient prepares a request that bypasses package client. It adds the auth token to req, and returns the
// HTTP client with which to send req.
func (e *environment) authorizedHTTPClient(req *http.Request) (*http.Client, error) {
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

// clientOptions returns the options for the auth token and the TLS files, which every client of this run needs.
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

// bearerToken returns the value of --auth-token, or the current content of --auth-token-file. If that file can be
// read only once, as a pipe can, bearerToken stores its content in e as if it had been given with --auth-token.
func (e *environment) bearerToken() (string, error) {
	switch {
	case e.tokenFile == "": // no file; the error is nil unless the auth token has invalid characters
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

// connectionVariables returns the connection flags as NAME=value environment variables, for the job's command that
// 'fencepost lock' runs. Paths are absolute, because that command may change its directory. For --auth-token-file it
// passes the path and not the auth token, since the file may be replaced while the command runs.
func (e *environment) connectionVariables() (list []string) {
	if e.authToken != "" {
		list = append(list, "FENCEPOST_AUTH_TOKEN="+e.authToken)
	}
	for _, file := range []struct{ variable, path string }{
		{"FENCEPOST_AUTH_TOKEN_FILE", e.tokenFile},
		{"FENCEPOST_TLS_CA", e.tls.CA},
		{"FENCEPOST_TLS_CERT", e.tls.Cert},
		{"FENCEPOST_TLS_KEY", e.tls.Key},
	} {
		if file.path != "" {
			list = append(list, file.variable+"="+absolute(file.path))
		}
	}
	// The job's command inherits FENCEPOST_CONFIG anyway, so make that path absolute, too, unless it is "-" (stdin).
	if config := os.Getenv("FENCEPOST_CONFIG"); config != "" && config != stream.Stdio {
		list = append(list, "FENCEPOST_CONFIG="+absolute(config))
	}
	return append(list, "FENCEPOST_ENDPOINTS="+strings.Join(e.endpoints, ","))
}

// absolute makes path absolute. Unlike filepath.Abs, it keeps ".." elements, because removing them gives the wrong
// file if they follow a symbolic link.
func absolute(path string) string {
	dir, err := os.Getwd()
	if err != nil || filepath.IsAbs(path) {
		return path
	}
	return strings.TrimSuffix(dir, "/") + "/" + strings.TrimPrefix(path, "./")
}
