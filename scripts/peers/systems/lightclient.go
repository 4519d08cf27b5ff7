package systems

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"fencepost/httpapi/wire"
	"fencepost/scripts/peers/load"
)

// LightHTTP is a cluster of fencepost whose clients write HTTP/1.1 straight to a socket. They share the
// servers' cores, and net/http's client takes several times the processor time of ZooKeeper's.
type LightHTTP struct{ *Fencepost }

// Connect returns a client that stays at this node, and never retries. Its calls end with this context.
func (l LightHTTP) Connect(ctx context.Context, url string) (load.Client, error) {
	_, host, _ := strings.Cut(url, "://")
	conn, err := l.dial(ctx, host)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	return &lightClient{Closer: conn, host: host, bearerToken: l.token, in: bufio.NewReader(conn), out: bufio.NewWriter(conn)}, nil
}

// dial also completes the TLS handshake, so that no measured call includes it.
func (l LightHTTP) dial(ctx context.Context, host string) (net.Conn, error) {
	if l.cluster.TLS == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", host)
	}
	dialer := tls.Dialer{Config: l.cluster.TLS}
	return dialer.DialContext(ctx, "tcp", host)
}

type lightClient struct {
	io.Closer
	host        string
	bearerToken string // empty without permissions

	mu   sync.Mutex // guards the fields below for a whole call, because the connection carries one at a time
	in   *bufio.Reader
	out  *bufio.Writer
	lane wire.Lane
}

// call returns the body of a successful answer. A fencing token of 0 is not sent.
func (c *lightClient) call(method, path string, token uint64, body []byte) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprintf(c.out, "%s %s HTTP/1.1\r\nHost: %s\r\n", method, path, c.host)
	if c.bearerToken != "" {
		fmt.Fprintf(c.out, "Authorization: Bearer %s\r\n", c.bearerToken)
	}
	if token != 0 {
		fmt.Fprintf(c.out, "Fencing-Token: %d\r\n", token)
	}
	if method != http.MethodGet {
		fmt.Fprintf(c.out, "Idempotency-Key: %s\r\n", c.lane.NextKey(0))
	}
	fmt.Fprintf(c.out, "Content-Length: %d\r\n\r\n%s", len(body), body)
	if err := c.out.Flush(); err != nil {
		return nil, err
	}
	return readAnswer(c.in)
}

func readAnswer(in *bufio.Reader) ([]byte, error) {
	status, err := in.ReadString('\n')
	if err != nil {
		return nil, err
	}
	length, err := readHeaders(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", strings.TrimSpace(status), err)
	}
	body := make([]byte, length)
	if _, err := io.ReadFull(in, body); err != nil {
		return nil, err
	}
	if !strings.HasPrefix(status, "HTTP/1.1 200 ") {
		return nil, fmt.Errorf("%s: %s", strings.TrimSpace(status), body)
	}
	return body, nil
}

// readHeaders returns the length of the body.
func readHeaders(in *bufio.Reader) (uint64, error) {
	var text string
	for {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		line = bytes.TrimSpace(line)
		if len(line) == 0 {
			break
		}
		if value, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			text = string(value)
		}
	}
	length, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0, fmt.Errorf("want a Content-Length below 64 KiB: %w", err)
	}
	return length, nil
}

func (c *lightClient) Prepare(string) error { return nil }

func (c *lightClient) Acquire(_ context.Context, name string) (load.Lock, error) {
	request := fmt.Appendf(nil, `{"holder":"bench","ttl_ms":%d}`, lockTTL.Milliseconds())
	answer, err := c.call(http.MethodPost, "/v1/leases/"+name+"/acquire", 0, request)
	if err != nil {
		return nil, err
	}
	var grant struct {
		Token uint64 `json:"token"`
	}
	if err := json.Unmarshal(answer, &grant); err != nil {
		return nil, err
	}
	return &lightLock{client: c, name: name, token: grant.Token}, nil
}

func (c *lightClient) Wait(context.Context, string) (load.Lock, error) {
	return nil, errors.New("the light client can't wait for a lock")
}

func (c *lightClient) Read(_ context.Context, key string) error {
	_, err := c.call(http.MethodGet, "/v1/kv/"+key, 0, nil)
	return err
}

type lightLock struct {
	client *lightClient
	name   string
	token  uint64
}

func (l *lightLock) Write(_ context.Context, key string, value []byte) error {
	_, err := l.client.call(http.MethodPut, "/v1/kv/"+key, l.token, value)
	return err
}

func (l *lightLock) Release(context.Context) error {
	request := fmt.Appendf(nil, `{"token":%d}`, l.token)
	_, err := l.client.call(http.MethodPost, "/v1/leases/"+l.name+"/release", 0, request)
	return err
}
