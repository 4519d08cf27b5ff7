package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"
	"unicode"

	"fencepost/httpapi/wire"
)

func newTransport() *http.Transport {
	return &http.Transport{
		TLSHandshakeTimeout:   2 * time.Second,
		MaxIdleConnsPerHost:   64,
		IdleConnTimeout:       90 * time.Second,
		DisableCompression:    true,
		ResponseHeaderTimeout: 0, // the attempt's context bounds the whole exchange
	}
}

func dialIP(ctx context.Context, network, ip, port string) (net.Conn, error) {
	d := net.Dialer{Timeout: time.Second, KeepAlive: 15 * time.Second}
	return d.DialContext(ctx, network, net.JoinHostPort(ip, port))
}

func isIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// dial connects to an IP address, or to the first address of a name, such as a proxy's, that accepts.
func (c *Client) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if host == "" || isIP(host) {
		return dialIP(ctx, network, host, port)
	}
	addrs, err := c.names.addresses(ctx, host)
	for _, ip := range addrs {
		conn, failed := dialIP(ctx, network, ip, port)
		if failed == nil {
			return conn, nil
		}
		err = cmp.Or(err, failed)
	}
	return nil, err
}

// pin gives an endpoint with a DNS name connections of its own, all to one address. The URL keeps
// the name, for TLS and the Host header. A proxy or the caller's transport resolves names itself.
func (c *Client) pin(n *endpoint) {
	u, err := url.Parse(n.base)
	if err != nil || c.foreign || c.proxy(&http.Request{URL: u}) != "" {
		return
	}
	name := u.Hostname()
	if name == "" || isIP(name) || strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII }) {
		return // only net/http can encode an international name
	}
	t := newTransport()
	t.TLSClientConfig = c.own.TLSClientConfig
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		_, port, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		ip := c.nodes.address(n)
		if ip == "" {
			addrs, err := c.names.addresses(ctx, name)
			if err != nil {
				return nil, err
			}
			c.nodes.resolved(name, addrs)
			ip = cmp.Or(c.nodes.address(n), addrs[0])
		}
		return dialIP(ctx, network, ip, port)
	}
	n.name, n.http = name, &http.Client{Transport: c.withTLSFiles(t), CheckRedirect: c.http.CheckRedirect}
}

func (c *Client) closeIdleConnections() {
	c.http.CloseIdleConnections()
	closeIdle(c.nodes.list())
}

func closeIdle(nodes []*endpoint) {
	for _, n := range nodes {
		if n.upgrade.retire(); n.http != nil {
			n.http.CloseIdleConnections()
		}
	}
}

// proxy names the proxy that a request goes through, without its credentials; "": none.
func (c *Client) proxy(req *http.Request) string {
	if c.foreign || req == nil {
		return ""
	}
	u, err := c.own.Proxy(req)
	if err != nil || u == nil {
		return ""
	}
	return fmt.Sprintf("proxy %s (from %s_proxy)", u.Host, req.URL.Scheme)
}

// send is Do, with errors that name the proxy, and have no room for a whole URL of a megabyte.
func (c *Client) send(n *endpoint, req *http.Request) (*http.Response, error) {
	resp, err := cmp.Or(n.http, c.http).Do(req)
	c.learnFrom(req, resp)
	var u *url.Error
	if errors.As(err, &u) {
		u.URL = brief(u.URL)
		if proxy := c.proxy(req); proxy != "" {
			err = fmt.Errorf("through %s: %w", proxy, err)
		}
	}
	return resp, err
}

// exchange sends a request and reads its whole answer.
func (c *Client) exchange(n *endpoint, req *http.Request) (*http.Response, []byte, error) {
	resp, err := c.send(n, req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return nil, nil, fmt.Errorf("read answer of %s: %w", req.URL.Host, err)
	}
	return resp, got, nil
}

// problem also says if the answer is a proxy's. Within TLS it can't be that of https_proxy.
func (c *Client) problem(resp *http.Response, body []byte) *Error {
	e := problem(resp, body)
	if e.Code != "" || resp.Header.Get(wire.HeaderNode) != "" || resp.Request == nil {
		return e
	}
	e.Detail = fmt.Sprintf("%s from a proxy or other server at %s, not from fencepost",
		cmp.Or(http.StatusText(e.Status), "an answer"), resp.Request.URL.Host)
	if proxy := c.proxy(resp.Request); proxy != "" && resp.TLS == nil {
		e.Detail = fmt.Sprintf("%s from %s, not from fencepost; to bypass the proxy, add %s to no_proxy",
			cmp.Or(http.StatusText(e.Status), "an answer"), proxy, resp.Request.URL.Hostname())
	}
	return e
}
