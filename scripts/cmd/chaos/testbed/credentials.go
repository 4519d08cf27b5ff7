//go:build linux

package testbed

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"

	"fencepost/client"
)

// The variables in which a child process finds its credentials.
const (
	caVariable    = "FENCEPOST_TLS_CA"
	tokenVariable = "FENCEPOST_AUTH_TOKEN"
)

// Credentials are what one principal needs to call the nodes. The zero value is for a cluster that is not secure.
type Credentials struct {
	TLS    *tls.Config // trusts the API's CA
	caFile string
	token  string
}

// NewClient returns a client of this principal. The caller sets TLS in the transport.
func (c Credentials) NewClient(urls []string, transport http.RoundTripper, options ...client.Option) (*client.Client, error) {
	return client.New(urls, append(options, client.WithTransport(transport), client.WithBearerToken(c.token))...)
}

// NewDefaultClient returns a client of this principal that has its own transport, and so opens its own streams.
func (c Credentials) NewDefaultClient(urls []string, options ...client.Option) (*client.Client, error) {
	return client.New(urls, append(options, client.WithTLSFiles(c.caFile, "", ""), client.WithBearerToken(c.token))...)
}

// Authorize adds the auth token to a request's header, if there is one.
func (c Credentials) Authorize(header http.Header) {
	if c.token != "" {
		header.Set("Authorization", "Bearer "+c.token)
	}
}

// Authorized returns a transport that adds the auth token to each request.
func (c Credentials) Authorized(next http.RoundTripper) http.RoundTripper {
	return authorized{credentials: c, next: next}
}

// Unpooled returns an authorized transport that opens a connection for each request.
func (c Credentials) Unpooled() http.RoundTripper {
	return c.Authorized(&http.Transport{DisableKeepAlives: true, TLSClientConfig: c.TLS})
}

func (c Credentials) get(ctx context.Context, url string) (status int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, err
	}
	resp, err := c.Unpooled().RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

type authorized struct {
	credentials Credentials
	next        http.RoundTripper
}

func (t authorized) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	t.credentials.Authorize(r.Header)
	return t.next.RoundTrip(r)
}

// Environ is the environment for a child process that calls InheritedCredentials.
func (c Credentials) Environ() []string {
	return append(os.Environ(), caVariable+"="+c.caFile, tokenVariable+"="+c.token)
}

// InheritedCredentials returns the credentials that the parent has passed with Environ.
func InheritedCredentials() (Credentials, error) {
	c := Credentials{caFile: os.Getenv(caVariable), token: os.Getenv(tokenVariable)}
	if c.caFile == "" {
		return c, nil
	}
	var err error
	c.TLS, err = trusting(c.caFile)
	return c, err
}

func trusting(caFile string) (*tls.Config, error) {
	certificates, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("%s has no certificate", caFile)
	}
	return &tls.Config{RootCAs: pool}, nil
}
