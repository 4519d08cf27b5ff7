package client

import (
	"context"
	"encoding/base64"
	"errors"
	"net/url"
	"strings"

	"fencepost/client/internal/call"
	"fencepost/httpapi/wire"
)

// This file has the calls of the key-value store: guarded writes, reads, transactions, and moves of keys between leases.
//
// In a request, call.Short names an operation and its key. Such a request can travel on the client's multiplexed
// connection, the stream, hence the names StreamOp…, or as an ordinary HTTP request. "what" names a call in errors,
// and "document" receives the decoded JSON answer.

// A Guard says how strictly the cluster checks the token of a write.
type Guard string

const (
	// Latest, the default, also accepts a token for ten minutes after its lease has expired, unless somebody
	// else has acquired the lease. So a holder that is a little late can still save its work.
	Latest Guard = wire.GuardLatest
	// Held accepts a token only while it holds its lease. A lease with several Slots needs this guard.
	Held Guard = wire.GuardHeld
)

// A Write has the token and the conditions of a put, delete or fence. Usually you get it from [Lease.Guard].
type Write struct {
	Token       uint64  // the fencing token; required
	Guard       Guard   // empty means Latest
	Lease       string  // if set, the token must belong to this lease
	IfVersion   *uint64 // if set, the key must have this version; 0 means that it must have no value
	ContentType string  // is stored with the value
	Open        bool    // if the write creates the key, any lease may change it, not only this one

	lease *Lease // set by Lease.Guard, so that the write is not sent once that lease has ended; may be nil
}

// If returns a copy of the write that is refused with [ErrMismatch] unless the key has this version.
func (w Write) If(version uint64) Write {
	w.IfVersion = &version
	return w
}

// IfAbsent returns a copy of the write that is refused with [ErrMismatch] if the key has a value.
func (w Write) IfAbsent() Write { return w.If(0) }

// write makes a put, delete or fence, and returns the decoded answer. If the write came from Lease.Guard, and the
// cluster refuses its token because the lease has ended, write also marks that Lease as lost.
func write[T any](ctx context.Context, c *Client, op, key string, value []byte, w Write) (*T, error) {
	what := op + " " + key
	if strings.Trim(w.Lease, " \t") != w.Lease { // the name is sent in a header, and HTTP would strip the white space
		return nil, callError(what, invalid(wire.HeaderFencingLease, "must not begin or end with a space"))
	}
	conditions := call.Write{Token: w.Token, Guard: string(w.Guard), Lease: w.Lease, IfVersion: w.IfVersion, ContentType: w.ContentType, Open: w.Open}
	req := call.Request{Short: call.Short{Op: op, Name: key, Write: conditions}, Body: value}
	document := new(T)
	err := c.doUnderLease(ctx, w.lease, what, &req, document)
	// The application may have changed w.Token. Then a refusal says nothing about w.lease.
	if err != nil && w.lease != nil && w.Token == w.lease.Token() {
		err = w.lease.loseIfStale(err)
	}
	if err != nil {
		return nil, err
	}
	return document, nil
}

// Put writes a value of up to 512 KiB. It returns [ErrStale] if the token is too old.
//
// A key that Put creates belongs to the token's lease, unless w.Open is set. Other leases can't change it,
// and get [ErrWrongLease].
func (c *Client) Put(ctx context.Context, key string, value []byte, w Write) (*PutResult, error) {
	return write[PutResult](ctx, c, wire.StreamOpPut, key, value, w)
}

// Delete removes the value of a key. The key's watermark stays, so older tokens still can't write it.
func (c *Client) Delete(ctx context.Context, key string, w Write) (*DeleteResult, error) {
	return write[DeleteResult](ctx, c, wire.StreamOpDelete, key, nil, w)
}

// Fence makes a key refuse all tokens below the write's, and leaves its value as it is.
func (c *Client) Fence(ctx context.Context, key string, w Write) (*FenceResult, error) {
	return write[FenceResult](ctx, c, wire.StreamOpFence, key, nil, w)
}

// A Key is a key with its value.
type Key struct {
	Key         string
	Value       []byte
	Version     uint64 // the index of the write that stored the value
	Token       uint64 // the token of that write
	Watermark   uint64 // the key refuses tokens below this
	ContentType string
	Lease       string // the lease that the key belongs to; empty if any lease may change it
}

// Get reads a key. The read is linearizable: it sees every write that had completed when it began.
// It returns [ErrNotFound] if the key has no value. That *[Error] has the key's watermark, if there is one.
func (c *Client) Get(ctx context.Context, key string) (*Key, error) {
	req := call.Request{Short: call.Short{Op: wire.StreamOpGet, Name: key}, ReadOnly: true}
	k, _, err := c.getKey(ctx, key, req)
	return k, err
}

// getKey sends req, which is a linearizable or stale read of key, and decodes the key.
func (c *Client) getKey(ctx context.Context, key string, req call.Request) (*Key, call.Answer, error) {
	what := "get " + key
	var document wire.Key
	answer, err := c.do(ctx, what, &req, &document)
	if err != nil {
		return nil, answer, err
	}
	k, err := decodeKey(&document)
	if err != nil {
		return nil, answer, callError(what, answer.Malformed(err))
	}
	return k, answer, nil
}

// List returns one page of keys, sorted by name, with their values if values is true.
// Pass next as the After of the following page. It is empty on the last page.
func (c *Client) List(ctx context.Context, p Page, values bool) (keys []*Key, next string, err error) {
	keys, next, _, err = c.listKeys(ctx, call.Get("/v1/kv", p.keysQuery(values)))
	return keys, next, err
}

func (p Page) keysQuery(values bool) url.Values {
	query := p.query()
	if values {
		query.Set("values", "true")
	}
	return query
}

// listKeys sends req, which is a linearizable or stale read of one page of keys, and decodes the page.
func (c *Client) listKeys(ctx context.Context, req call.Request) (keys []*Key, next string, answer call.Answer, err error) {
	const what = "list keys"
	var page wire.Keys
	answer, err = c.do(ctx, what, &req, &page)
	if err != nil {
		return nil, "", answer, err
	}
	for i := range page.Keys {
		k, err := decodeKey(&page.Keys[i])
		if err != nil {
			return nil, "", answer, callError(what, answer.Malformed(err))
		}
		keys = append(keys, k)
	}
	return keys, page.Next, answer, nil
}

func decodeKey(k *wire.Key) (*Key, error) {
	out := &Key{Key: k.Key, Version: k.Version, Token: k.Token, Watermark: k.Watermark, ContentType: k.ContentType, Lease: k.Lease}
	if k.ValueBase64 == nil {
		return out, nil
	}
	var err error
	out.Value, err = base64.StdEncoding.DecodeString(*k.ValueBase64)
	return out, err
}

// Txn applies several operations atomically: all of them, or none. If it is refused, the OpIndex of the
// *[Error] says which operation failed. Under a single lease, [Lease.Txn] is more convenient.
//
// If one of t.Tokens is refused because its lease has ended, and this client is renewing that [Lease],
// the client marks the Lease as lost at once.
func (c *Client) Txn(ctx context.Context, t TxnRequest) (*TxnDone, error) {
	return c.txn(ctx, t, nil)
}

// txn runs a transaction. l is the lease of Lease.Txn, whose loss stops the call. It is nil for Client.Txn.
func (c *Client) txn(ctx context.Context, t TxnRequest, l *Lease) (*TxnDone, error) {
	const what = "transaction"
	body, err := call.Encode(t)
	if err != nil {
		return nil, callError(what, err)
	}
	req := call.Request{Short: call.Short{Op: wire.StreamOpTxn}, Body: body}
	done := new(TxnDone)
	err = c.doUnderLease(ctx, l, what, &req, done)
	if err == nil {
		return done, nil
	}
	if l == nil {
		l = c.refusedLease(t, err)
	}
	if l != nil {
		err = l.loseIfStale(err)
	}
	return nil, err
}

// refusedLease returns the Lease whose token in t.Tokens the cluster has refused as stale.
// It returns nil if err is another error, or if this client does not hold that lease.
func (c *Client) refusedLease(t TxnRequest, err error) *Lease {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.Code != CodeStaleToken {
		return nil
	}
	return c.keeper.find(func(l *Lease) bool {
		return l.Token() == refusal.Token && t.Tokens[l.Name()] == refusal.Token
	})
}

// A LeaseToken is a token with the name of its lease.
type LeaseToken struct {
	Lease string
	Token uint64
}

// Move gives a key to another lease. Both tokens must hold their leases. If the key belongs to no lease,
// pass the zero LeaseToken as from.
//
// to.Token must not be below the key's watermark. If it is, release that lease and acquire it again.
func (c *Client) Move(ctx context.Context, key string, from, to LeaseToken) error {
	if from.Lease == "" {
		from = to // a key without an owner is moved under the receiving lease alone
	}
	return move(ctx, c, TxnOp{Key: key, Lease: from.Lease, To: to.Lease}, from, to)
}

// Open makes a key belong to no lease, so that any lease may change it. from must hold the lease that the key belongs to.
func (c *Client) Open(ctx context.Context, key string, from LeaseToken) error {
	return move(ctx, c, TxnOp{Key: key, Lease: from.Lease, Open: true}, from)
}

// ForceMove gives a key to another lease, without a token of the lease that it belongs to. It is for operators.
func (c *Client) ForceMove(ctx context.Context, key string, to LeaseToken) error {
	return move(ctx, c, TxnOp{Key: key, To: to.Lease, Force: true}, to)
}

// move runs a transaction whose only operation is the move op, with the given tokens.
func move(ctx context.Context, c *Client, op TxnOp, tokens ...LeaseToken) error {
	op.Op = OpMove
	t := TxnRequest{Tokens: map[string]uint64{}, Ops: []TxnOp{op}}
	for _, token := range tokens {
		t.Tokens[token.Lease] = token.Token
	}
	_, err := c.Txn(ctx, t)
	return err
}
