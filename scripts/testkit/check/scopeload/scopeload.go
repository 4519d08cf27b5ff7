// Package scopeload makes clients try what promise P16 forbids, such as writes to another lease's key. The simulator and the
// chaos tool use it, and the judges check the answers.
package scopeload

import (
	"context"
	"encoding/base64"
	"math/rand/v2"
	"strconv"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// A Worker writes under two leases at once.
type Worker struct {
	Client *client.Client
	Rand   *rand.Rand
	Key    func(lease string) string // that belongs to a lease
	Value  func() []byte             // another one each time
	Keep   func(lease string, token uint64)
}

// Run takes two leases, writes a key of each in one transaction, moves a key from one to the
// other, and goes on after the first release as if nothing had happened. Much of it must be
// refused, so errors are not looked at.
func (w *Worker) Run(ctx context.Context, leases [2]string, ttl, wait time.Duration) {
	var held []client.LeaseToken
	for _, name := range leases {
		g, err := w.Client.Grant(ctx, name, client.TTL(ttl), client.Wait(wait))
		if err != nil {
			break
		}
		w.Keep(name, g.Token)
		held = append(held, client.LeaseToken{Lease: name, Token: g.Token})
	}
	if len(held) == 2 {
		w.transfer(ctx, held[0], held[1])
		w.move(ctx, held[0], held[1])
		w.share(ctx, held[0], held[1])
		_, _ = w.Client.Release(ctx, held[1].Lease, held[1].Token)
		w.transfer(ctx, held[0], held[1])
	}
	for _, l := range held {
		_, _ = w.Client.Release(ctx, l.Lease, l.Token)
		w.put(ctx, w.Key(l.Lease), l, false)
	}
}

// transfer writes a key of each lease, or none, and deletes one that nobody has.
func (w *Worker) transfer(ctx context.Context, a, b client.LeaseToken) {
	put := func(l client.LeaseToken) wire.TxnOp {
		value := base64.StdEncoding.EncodeToString(w.Value())
		return wire.TxnOp{Op: wire.OpPut, Key: w.Key(l.Lease), Lease: l.Lease, ValueBase64: &value}
	}
	_, _ = w.Client.Txn(ctx, wire.TxnRequest{
		Tokens: map[string]uint64{a.Lease: a.Token, b.Lease: b.Token},
		Ops:    []wire.TxnOp{put(a), put(b), {Op: wire.OpDelete, Key: "moved/none", Lease: a.Lease}},
	})
}

// move gives a key away that may be any lease's by now: as its owner, perhaps, by force, as
// its owner, and when it is another's.
func (w *Worker) move(ctx context.Context, from, to client.LeaseToken) {
	key := "moved/" + strconv.Itoa(w.Rand.IntN(3))
	w.put(ctx, key, from, false)
	_ = w.Client.Move(ctx, key, from, to)
	_ = w.Client.ForceMove(ctx, key, from)
	_ = w.Client.Move(ctx, key, from, to)
	_ = w.Client.Move(ctx, key, from, to)
	w.put(ctx, key, from, false)
	w.put(ctx, key, to, false)
	switch w.Rand.IntN(6) {
	case 0:
		_ = w.Client.Open(ctx, key, to)
	case 1:
		_, _ = w.Client.Delete(ctx, key, client.Write{Token: to.Token})
	}
}

// share creates an open key, mostly, and writes it under both.
func (w *Worker) share(ctx context.Context, a, b client.LeaseToken) {
	key := "open/" + strconv.Itoa(w.Rand.IntN(20))
	w.put(ctx, key, a, true)
	w.put(ctx, key, b, false)
}

func (w *Worker) put(ctx context.Context, key string, l client.LeaseToken, open bool) {
	_, _ = w.Client.Put(ctx, key, w.Value(), client.Write{Token: l.Token, Open: open})
}
