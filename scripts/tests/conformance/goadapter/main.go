// Goadapter lets the conformance suite drive the Go client. docs/reference/clients.md has the protocol.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
)

type request struct {
	ID, Call               int
	Op, Name, Holder, For  string
	Key, Prefix, Endpoints string
	Text                   *string
	From                   uint64
	Fail                   bool
	Ops                    []client.TxnOp
	AuthToken              string  `json:"auth_token"`
	TokenFile              string  `json:"auth_token_file"`
	CA                     string  `json:"tls_ca"`
	Cert                   string  `json:"tls_cert"`
	CertKey                string  `json:"tls_key"`
	Patience               millis  `json:"patience_ms"`
	TTL                    millis  `json:"ttl_ms"`
	Wait                   millis  `json:"wait_ms"`
	Per                    millis  `json:"per_ms"`
	AtMostOnce             bool    `json:"at_most_once"`
	BlockUntil             string  `json:"block_until"`
	Value                  []byte  `json:"value_base64"`
	IfVersion              *uint64 `json:"if_version"`
}

type millis int64

func (ms millis) duration() time.Duration {
	if ms < 0 {
		return client.Forever
	}
	return time.Duration(ms) * time.Millisecond
}

type fields = map[string]any

// call is a request that later ones can refer to.
type call struct {
	request
	cancel context.CancelFunc
	finish chan error
	lease  atomic.Pointer[client.Lease]
}

type adapter struct {
	client   atomic.Pointer[client.Client]
	patience atomic.Int64 // a Go watch has its own
	mu       sync.Mutex   // guards stdout
}

func main() {
	a, calls := new(adapter), map[int]*call{}
	for in := json.NewDecoder(os.Stdin); ; {
		ctx, cancel := context.WithCancel(context.Background())
		c := &call{cancel: cancel, finish: make(chan error, 1)}
		if err := in.Decode(&c.request); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		calls[c.ID] = c
		earlier := calls[c.Call]
		go func() {
			result, err := a.run(ctx, c, earlier)
			if err != nil || result == nil {
				result = fields{}
			}
			describe(ctx, result, err)
			a.send(c, result)
		}()
	}
}

func (a *adapter) send(c *call, line fields) {
	a.mu.Lock()
	defer a.mu.Unlock()
	line["id"] = c.ID
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func describe(ctx context.Context, result fields, err error) {
	var refused *client.Error
	switch {
	case err == nil:
		result["outcome"] = "ok"
		return
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		result["outcome"] = "cancelled"
	case errors.Is(err, client.ErrNotRecorded): // whatever its cause
		result["outcome"] = "failed"
	case errors.Is(err, client.ErrUnknown):
		result["outcome"] = "unknown"
	case errors.Is(err, client.ErrUnavailable):
		result["outcome"] = "unavailable"
	case errors.As(err, new(*client.LostError)):
		result["outcome"] = "lost"
	case errors.As(err, &refused):
		result["outcome"], result["code"] = "refused", refused.Code
	case errors.Is(err, client.ErrReleased):
		result["outcome"] = "lost"
	default:
		result["outcome"] = "failed"
	}
	result["message"] = err.Error()
}

func (a *adapter) run(ctx context.Context, c, earlier *call) (fields, error) {
	cl := a.client.Load()
	options := []client.AcquireOption{client.TTL(c.TTL.duration()), client.Wait(c.Wait.duration()), client.Holder(c.Holder)}
	switch c.Op {
	case "connect":
		return nil, a.connect(c)
	case "hold":
		return nil, cl.Do(ctx, c.Name, func(ctx context.Context, l *client.Lease) error { return a.work(ctx, c, l) }, options...)
	case "once":
		once := client.Once{Per: c.Per.duration(), For: c.For, AtMostOnce: c.AtMostOnce}
		_, ran, err := cl.DoOnce(ctx, c.Name, once, func(ctx context.Context, l *client.Lease, _ client.OnceRun) error { return a.work(ctx, c, l) }, options...)
		return fields{"ran": ran}, err
	case "finish":
		if c.Fail {
			earlier.finish <- errors.New("the work failed")
		}
		close(earlier.finish)
		return nil, nil
	case "cancel":
		earlier.cancel()
		return nil, nil
	case "check":
		if c.BlockUntil != "" {
			a.send(c, fields{"event": "blocked"})
			for _, err := os.Stat(c.BlockUntil); err != nil; _, err = os.Stat(c.BlockUntil) {
				time.Sleep(10 * time.Millisecond)
			}
		}
		return nil, earlier.lease.Load().Err()
	case "get":
		k, err := cl.Get(ctx, c.Key)
		if errors.Is(err, client.ErrNotFound) {
			return fields{"found": false}, nil
		} else if err != nil {
			return nil, err
		}
		return fields{"found": true, "value_base64": k.Value, "version": k.Version}, nil
	case "put", "delete", "txn":
		return write(ctx, cl, c, earlier.lease.Load())
	case "watch":
		for e, err := range cl.Watch(ctx, client.Watch{Prefix: c.Prefix, From: c.From, Patience: time.Duration(a.patience.Load())}) {
			if err != nil {
				return nil, err
			}
			a.send(c, fields{"event": "seen", "index": e.Index, "kind": e.Kind, "name": cmp.Or(e.Key, e.Name)})
		}
	}
	return nil, fmt.Errorf("unknown op %q", c.Op)
}

func (a *adapter) connect(c *call) error {
	cl, err := client.New([]string{c.Endpoints}, client.WithPatience(c.Patience.duration()), client.WithLogger(slog.Default()),
		client.WithBearerToken(c.AuthToken), client.WithBearerTokenFile(c.TokenFile), client.WithTLSFiles(c.CA, c.Cert, c.CertKey))
	a.client.Store(cl)
	a.patience.Store(int64(c.Patience.duration()))
	return err
}

func (a *adapter) work(ctx context.Context, c *call, l *client.Lease) error {
	c.lease.Store(l)
	a.send(c, fields{"event": "held", "token": l.Token()})
	select {
	case err := <-c.finish:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func write(ctx context.Context, cl *client.Client, c *call, l *client.Lease) (fields, error) {
	guard := l.Guard(client.Held)
	guard.IfVersion = c.IfVersion
	switch c.Op {
	case "delete":
		_, err := cl.Delete(ctx, c.Key, guard)
		return nil, err
	case "txn":
		done, err := l.Txn(ctx, client.Held, c.Ops...)
		if err != nil {
			return nil, err
		}
		return fields{"version": done.Version}, nil
	}
	if c.Text != nil {
		c.Value = []byte(*c.Text)
	}
	put, err := cl.Put(ctx, c.Key, c.Value, guard)
	if err != nil {
		return nil, err
	}
	return fields{"version": put.Version}, nil
}
