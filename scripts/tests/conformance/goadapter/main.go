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
	From, Slots, Take      uint64
	Hooks, Kind            string
	Metadata               map[string]string
	Also                   []int
	Fail                   bool
	Ops                    []txnOp
	AuthToken              string  `json:"auth_token"`
	TokenFile              string  `json:"auth_token_file"`
	CA                     string  `json:"tls_ca"`
	Cert                   string  `json:"tls_cert"`
	CertKey                string  `json:"tls_key"`
	Patience               *millis `json:"patience_ms"`
	TTL                    millis  `json:"ttl_ms"`
	Wait                   millis  `json:"wait_ms"`
	Per                    millis  `json:"per_ms"`
	Pause                  millis  `json:"pause_ms"`
	AtMostOnce             bool    `json:"at_most_once"`
	Block                  millis  `json:"block_ms"`
	BlockUntil             string  `json:"block_until"`
	Value                  []byte  `json:"value_base64"`
	IfVersion              *uint64 `json:"if_version"`
}

// txnOp is an operation, and the hold whose lease writes its key; 0: that of the transaction.
type txnOp struct {
	client.TxnOp
	Call int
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
	nested chan func(context.Context) // to run inside the work
	others map[int]*call              // those of Also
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
		c := &call{cancel: cancel, finish: make(chan error, 1), nested: make(chan func(context.Context)), others: map[int]*call{}}
		if err := in.Decode(&c.request); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		calls[c.ID] = c
		earlier := calls[c.Call]
		for _, id := range c.Also {
			c.others[id] = calls[id]
		}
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
	options = append(options, client.Slots(max(c.Slots, 1)), client.Take(max(c.Take, 1)), client.Metadata(c.Metadata))
	switch c.Op {
	case "connect":
		return fields{"abilities": []string{"hooks", "nested", "busy", "slots", "lease", "list", "several", "lead", "mirror"}}, a.connect(c)
	case "hold":
		hold := func(ctx context.Context) error {
			return cl.Do(ctx, c.Name, func(ctx context.Context, l *client.Lease) error { return a.work(ctx, c, l) }, options...)
		}
		if earlier == nil {
			return nil, hold(ctx)
		}
		ended := make(chan error)
		earlier.nested <- func(ctx context.Context) { ended <- hold(ctx) }
		return nil, <-ended
	case "lead":
		election := client.NewElection(cl, c.Name, client.TTL(c.TTL.duration()), client.Holder(c.Holder))
		err := election.Run(ctx, "", func(ctx context.Context, l *client.Lease) error { return a.work(ctx, c, l) })
		return nil, cmp.Or(err, ctx.Err()) // Run returns nil after a stop
	case "busy":
		a.block(c, c.Block.duration())
		return nil, nil
	case "lease":
		return readLease(ctx, cl, c.Name)
	case "list":
		return listKeys(ctx, cl, c.Prefix)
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
			a.block(c, 10*time.Millisecond)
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
	case "mirror":
		return nil, a.mirror(ctx, cl, c)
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
	options := []client.Option{client.WithHooks(a.hooks(c.Hooks)),
		client.WithBearerToken(c.AuthToken), client.WithBearerTokenFile(c.TokenFile), client.WithTLSFiles(c.CA, c.Cert, c.CertKey)}
	if c.Patience != nil {
		options = append(options, client.WithPatience(c.Patience.duration()))
		a.patience.Store(int64(c.Patience.duration()))
	}
	cl, err := client.New([]string{c.Endpoints}, options...)
	a.client.Store(cl)
	return err
}

func (a *adapter) work(ctx context.Context, c *call, l *client.Lease) error {
	c.lease.Store(l)
	a.send(c, fields{"event": "held", "token": l.Token()})
	for {
		select {
		case run := <-c.nested:
			run(ctx)
		case err := <-c.finish:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// mirror sends the event view for each view of a mirror, until the mirror fails or is cancelled.
func (a *adapter) mirror(ctx context.Context, cl *client.Client, c *call) error {
	options := map[string][]client.MirrorOption{"kv": {client.OnlyKeys()}, "lease": {client.OnlyLeases()}}
	for view, err := range cl.Mirror(ctx, c.Prefix, options[c.Kind]...) {
		if err != nil {
			return err
		}
		time.Sleep(c.Pause.duration())
		keys, leases := fields{}, map[string][]fields{}
		for name, k := range view.Keys {
			keys[name] = fields{"value_base64": k.Value, "content_type": k.ContentType, "version": k.Version}
		}
		for name, holders := range view.Leases {
			leases[name] = []fields{}
			for _, h := range holders {
				leases[name] = append(leases[name], fields{"holder": h.Holder, "token": h.Token, "metadata": h.Metadata})
			}
		}
		a.send(c, fields{"event": "view", "index": view.Index, "current": view.Current, "keys": keys, "leases": leases})
	}
	return errors.New("the mirror has ended without an error")
}

// block returns when the call's file exists.
func (a *adapter) block(c *call, step time.Duration) {
	a.send(c, fields{"event": "blocked"})
	for _, err := os.Stat(c.BlockUntil); err != nil; _, err = os.Stat(c.BlockUntil) {
		time.Sleep(step)
	}
}

// hooks report each call, and then return, panic or block, as mode says.
func (a *adapter) hooks(mode string) client.Hooks {
	if mode == "" {
		return client.Hooks{}
	}
	report := func(kind, name string, line fields) {
		line["event"] = "hook"
		line["kind"] = kind
		line["name"] = name
		a.send(new(call), line)
		switch mode {
		case "throw":
			panic("the hook has failed")
		case "block":
			select {}
		}
	}
	withError := func(kind string) func(*client.Lease, error) {
		return func(l *client.Lease, err error) {
			report(kind, l.Name(), fields{"token": l.Token(), "message": err.Error()})
		}
	}
	return client.Hooks{
		Waiting: func(name string) { report("waiting", name, fields{}) },
		Acquired: func(l *client.Lease) {
			report("acquired", l.Name(), fields{"token": l.Token(), "waited_ms": l.Waited().Milliseconds()})
		},
		RenewFailed: withError("renewal_failed"),
		Lost:        withError("lost"),
		Released:    func(l *client.Lease) { report("released", l.Name(), fields{"token": l.Token()}) },
	}
}

func readLease(ctx context.Context, cl *client.Client, name string) (fields, error) {
	holders := []fields{}
	l, err := cl.GetLease(ctx, name)
	if errors.Is(err, client.ErrNotFound) {
		return fields{"holders": holders}, nil
	} else if err != nil {
		return nil, err
	}
	for _, h := range l.Holders {
		holders = append(holders, fields{"holder": h.Holder, "token": h.Token, "metadata": h.Metadata})
	}
	return fields{"holders": holders}, nil
}

func listKeys(ctx context.Context, cl *client.Client, prefix string) (fields, error) {
	keys := []string{}
	for page := (client.Page{Prefix: prefix}); ; {
		list, next, err := cl.List(ctx, page, false)
		if err != nil {
			return nil, err
		}
		for _, k := range list {
			keys = append(keys, k.Key)
		}
		if next == "" {
			return fields{"keys": keys}, nil
		}
		page.After = next
	}
}

// transact runs a transaction under the lease l, and those of the call's other holds.
func transact(ctx context.Context, cl *client.Client, c *call, l *client.Lease) (*client.TxnDone, error) {
	var ops []client.TxnOp
	for _, op := range c.Ops {
		if len(c.others) > 0 {
			op.Lease = l.Name()
		}
		if other := c.others[op.Call]; other != nil {
			op.Lease = other.Name
		}
		ops = append(ops, op.TxnOp)
	}
	if len(c.others) == 0 {
		return l.Txn(ctx, client.Held, ops...)
	}
	tokens := map[string]uint64{l.Name(): l.Token()}
	for _, other := range c.others {
		tokens[other.Name] = other.lease.Load().Token()
	}
	return cl.Txn(ctx, client.TxnRequest{Tokens: tokens, Guard: string(client.Held), Ops: ops})
}

func write(ctx context.Context, cl *client.Client, c *call, l *client.Lease) (fields, error) {
	guard := l.Guard(client.Held)
	guard.IfVersion = c.IfVersion
	switch c.Op {
	case "delete":
		_, err := cl.Delete(ctx, c.Key, guard)
		return nil, err
	case "txn":
		done, err := transact(ctx, cl, c, l)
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
