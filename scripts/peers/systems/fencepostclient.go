package systems

import (
	"context"
	"errors"
	"net/http"

	"fencepost/client"
	"fencepost/scripts/peers/load"
)

// Connect returns a client of the leader, with the default options.
func (f *Fencepost) Connect(_ context.Context, leader string) (load.Client, error) {
	return f.connect(leader, nil)
}

// PlainHTTP is a cluster of fencepost whose clients send an HTTP request for each call, and use no stream.
type PlainHTTP struct{ *Fencepost }

// Connect returns a client of the leader. A transport of its own keeps it from opening a stream.
func (p PlainHTTP) Connect(_ context.Context, leader string) (load.Client, error) {
	return p.connect(leader, &http.Transport{TLSClientConfig: p.cluster.TLS, DisableCompression: true})
}

// Keep holds a lease with a client of its own.
func (f *Fencepost) Keep(ctx context.Context, name string) (end func() error, err error) {
	api, err := f.newClient(f.Addresses(), nil)
	if err != nil {
		return nil, err
	}
	lease, err := api.Acquire(ctx, name, client.TTL(load.HoldTTL))
	if err != nil {
		return nil, errors.Join(err, api.Close())
	}
	return func() error {
		lost := context.Cause(lease.Context())
		return errors.Join(lost, lease.Release(ctx), api.Close())
	}, nil
}

// Mirror runs a mirror with a client of its own. A broken connection ends it, because the client would move to another node.
func (f *Fencepost) Mirror(ctx context.Context, address, prefix, key string, onValue func([]byte)) error {
	api, err := f.newClient([]string{address}, nil)
	if err != nil {
		return err
	}
	defer api.Close()
	for view, err := range api.Mirror(ctx, prefix) {
		if err != nil {
			return err
		}
		if !view.Current {
			break
		}
		onValue(view.Keys[key].Value)
	}
	return errors.New("it has lost its connection")
}

func (f *Fencepost) newClient(endpoints []string, transport *http.Transport) (*client.Client, error) {
	var options []client.Option
	if transport != nil {
		options = append(options, client.WithTransport(transport))
	} else if f.cluster.TLS != nil {
		options = append(options, client.WithTLS(f.cluster.TLS))
	}
	if f.token != "" {
		options = append(options, client.WithBearerToken(f.token))
	}
	return client.New(endpoints, options...)
}

func (f *Fencepost) connect(leader string, transport *http.Transport) (load.Client, error) {
	api, err := f.newClient([]string{leader}, transport)
	if err != nil {
		return nil, err
	}
	return &fencepostClient{api: api, transport: transport}, nil
}

type fencepostClient struct {
	api       *client.Client
	transport *http.Transport // nil: the client's own
}

func (c *fencepostClient) Prepare(string) error { return nil }

func (c *fencepostClient) Acquire(ctx context.Context, name string) (load.Lock, error) {
	return c.grant(ctx, name, client.TTL(lockTTL), client.Holder("bench"))
}

func (c *fencepostClient) Wait(ctx context.Context, name string) (load.Lock, error) {
	return c.grant(ctx, name, client.TTL(lockTTL), client.Holder("bench"), client.Wait(lockTTL))
}

func (c *fencepostClient) grant(ctx context.Context, name string, options ...client.AcquireOption) (load.Lock, error) {
	grant, err := c.api.Grant(ctx, name, options...)
	if err != nil {
		return nil, err
	}
	return &fencepostLock{api: c.api, name: name, token: grant.Token}, nil
}

func (c *fencepostClient) Read(ctx context.Context, key string) error {
	_, err := c.api.Get(ctx, key)
	return err
}

func (c *fencepostClient) Close() error {
	if c.transport != nil {
		defer c.transport.CloseIdleConnections()
	}
	return c.api.Close()
}

type fencepostLock struct {
	api   *client.Client
	name  string
	token uint64
}

func (l *fencepostLock) Write(ctx context.Context, key string, value []byte) error {
	_, err := l.api.Put(ctx, key, value, client.Write{Token: l.token})
	return err
}

func (l *fencepostLock) Release(ctx context.Context) error {
	_, err := l.api.Release(ctx, l.name, l.token)
	return err
}
