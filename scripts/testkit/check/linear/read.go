package linear

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
)

// A grant is what the answers say of a token.
type grant struct {
	*request
	token    uint64
	promised int64 // until when the lease was promised
	letGo    int64 // since when somebody has asked to end it
	released bool  // an answer says that a release ended it
}

// reader turns the requests of a history into operations on each lease and key.
type reader struct {
	drift      float64
	operations map[string][]porcupine.Operation
	grants     map[uint64]*grant   // by token
	acquired   map[string][]*grant // by the Idempotency-Key of the acquire; several if that was forgotten
	shared     map[string]bool     // leases with several slots
	wasRead    map[string]bool     // keys with a value
	unsure     map[string]bool     // keys that may have been deleted, moved or opened without an answer
}

// read returns the operations of a history by "lease NAME" and "key NAME".
func read(h *check.History) map[string][]porcupine.Operation {
	r := &reader{
		drift: h.Drift, operations: map[string][]porcupine.Operation{}, grants: map[uint64]*grant{},
		acquired: map[string][]*grant{}, shared: map[string]bool{}, wasRead: map[string]bool{},
		unsure: map[string]bool{},
	}
	requests := requestsOf(h)
	// Who was granted a token must be known before its use, what was read before the writes.
	for _, pass := range []func(*request){r.grant, r.leaseCall, r.doubt, r.keyRead, r.write} {
		for _, q := range requests {
			pass(q)
		}
	}
	for token, g := range r.grants {
		r.onLease(g.name, g.start, g.End, operation{kind: granted, token: token, exchange: g.ID})
		if !g.released {
			r.onLease(g.name, max(g.start, min(g.promised, g.letGo)), math.MaxInt64, operation{kind: ended, token: token, exchange: g.ID})
		}
	}
	r.leaveOutDeletedPrefixes(requests)
	return r.operations
}

func (r *reader) add(of string, call, ret int64, op operation) {
	r.operations[of] = append(r.operations[of], porcupine.Operation{Input: &op, Call: call, Return: ret})
}

// onLease adds an operation unless its model does not know the lease or the token.
func (r *reader) onLease(name string, call, ret int64, op operation) {
	if (r.grants[op.token] != nil || op.kind == free) && !r.shared[name] {
		r.add("lease "+name, call, ret, op)
	}
}

// grant takes an acquire that was granted.
func (r *reader) grant(q *request) {
	var asked wire.AcquireRequest
	var a wire.Acquired
	if q.verb != "POST acquire" || json.Unmarshal(q.Body, &asked) != nil {
		return
	}
	r.shared[q.name] = r.shared[q.name] || asked.Slots > 1
	if !q.answered(&a) {
		return
	}
	g := &grant{request: q, token: a.Token, letGo: math.MaxInt64}
	r.grants[a.Token] = g
	id := q.name + "\x00" + q.Key
	r.acquired[id] = append(r.acquired[id], g)
	r.promise(q, a.Token, a.WaitedMS+a.ExpiresInMS)
}

// promise notes for how long an answer says that a lease is held. The cluster's clock
// counts whole milliseconds, so a lease may lose one.
func (r *reader) promise(q *request, token, ms uint64) {
	if g := r.grants[token]; g != nil && ms > 0 {
		left := float64(ms-1) * (1 - r.drift) * float64(time.Millisecond)
		g.promised = max(g.promised, q.Start+int64(left))
	}
}

// spared says whether a cancel named an attempt, and left a later one its lease.
func spared(q *request) bool {
	var asked wire.CancelRequest
	var a wire.Cancelled
	return json.Unmarshal(q.Body, &asked) == nil && asked.Attempt > 0 && q.answered(&a) && !a.Cancelled
}

// leaseCall takes all else that is done with leases.
func (r *reader) leaseCall(q *request) {
	switch q.verb {
	case "POST renew":
		var asked wire.RenewRequest
		var a wire.RenewResult
		if json.Unmarshal(q.Body, &asked) == nil && (q.Status == http.StatusOK || q.Status == http.StatusConflict) && json.Unmarshal(q.Answer, &a) == nil {
			a.Name, a.Token = q.name, asked.Token
			r.renewed(q, a)
		}
	case "POST /v1/renew":
		var a wire.RenewedMany
		if q.answered(&a) {
			for _, one := range a.Results {
				r.renewed(q, one)
			}
		}
	case "GET lease":
		var a wire.Lease
		if !q.answered(&a) {
			return
		}
		if !a.Held {
			r.onLease(q.name, q.Start, q.End, operation{kind: free, exchange: q.ID})
		} else if a.ExpiresInMS > 0 { // else its time is up, and no entry has ended it yet
			r.onLease(q.name, q.Start, q.End, operation{kind: held, token: a.Token, exchange: q.ID})
		}
	case "POST cancel":
		grants := r.acquired[q.name+"\x00"+q.Key]
		for _, g := range grants {
			g.letGo = min(g.letGo, q.Start)
			if q.Status == http.StatusOK && !spared(q) && len(grants) == 1 {
				r.onLease(q.name, q.Start, q.End, operation{kind: retired, token: g.token, exchange: q.ID})
			}
		}
	case "POST release":
		var asked wire.ReleaseRequest
		var a wire.Released
		if json.Unmarshal(q.Body, &asked) != nil || r.grants[asked.Token] == nil {
			return
		}
		g := r.grants[asked.Token]
		g.letGo = min(g.letGo, q.start)
		switch {
		case !q.answered(&a) || g.name != q.name:
		case a.Released:
			g.released = true
			r.onLease(q.name, q.start, q.End, operation{kind: released, token: asked.Token, exchange: q.ID})
		default: // its time was up
			r.onLease(q.name, q.start, q.End, operation{kind: retired, token: asked.Token, exchange: q.ID})
		}
	}
}

// renewed takes the answer to one renewal, be it alone or of a batch.
func (r *reader) renewed(q *request, a wire.RenewResult) {
	if a.Code != "" {
		r.onLease(a.Name, q.Start, q.End, operation{kind: lost, token: a.Token, exchange: q.ID})
		return
	}
	r.promise(q, a.Token, a.ExpiresInMS)
	r.onLease(a.Name, q.Start, q.End, operation{kind: held, token: a.Token, exchange: q.ID})
}

// keyRead takes a read of one key or of a list.
func (r *reader) keyRead(q *request) {
	saw := func(key, value, lease string) {
		r.wasRead[key+value] = true
		r.add("key "+key, q.Start, q.End, operation{kind: found, value: value, lease: lease, exchange: q.ID})
	}
	var one wire.Key
	var page wire.Keys
	switch {
	case q.verb == "GET key" && q.Status == http.StatusNotFound:
		saw(q.name, none, "")
	case q.verb == "GET key" && !strings.Contains(q.Header["Accept"], "json"):
		if q.Status == http.StatusOK && q.End != 0 {
			saw(q.name, "="+string(q.Answer), q.Told[wire.HeaderFencingLease])
		}
	case q.verb == "GET key" && q.answered(&one):
		saw(q.name, decoded(one.ValueBase64), one.Lease)
	case q.verb == "GET /v1/kv" && q.answered(&page):
		for _, k := range page.Keys {
			if k.ValueBase64 != nil {
				saw(k.Key, decoded(k.ValueBase64), k.Lease)
			}
		}
	}
}

func decoded(value *string) string {
	if value == nil {
		return none
	}
	b, _ := base64.StdEncoding.DecodeString(*value)
	return "=" + string(b)
}

// writeOf returns a write of one key, too, as a transaction.
func writeOf(q *request) (t wire.TxnRequest, ok bool) {
	op := wire.TxnOp{Key: q.name, Open: q.Header[wire.HeaderFencingOpen] == "true"}
	switch q.verb {
	case "PUT key":
		value := base64.StdEncoding.EncodeToString(q.Body)
		op.Op, op.ValueBase64 = wire.OpPut, &value
	case "DELETE key":
		op.Op = wire.OpDelete
	case "POST fence":
		op.Op = wire.OpFence
	case "POST /v1/txn":
		return t, json.Unmarshal(q.Body, &t) == nil
	default:
		return t, false
	}
	token, _ := strconv.ParseUint(q.Header[wire.HeaderFencingToken], 10, 64)
	return wire.TxnRequest{Token: token, Guard: q.Header[wire.HeaderFencingGuard], Ops: []wire.TxnOp{op}}, true
}

// doubt notes the keys whose lease is not known for sure.
func (r *reader) doubt(q *request) {
	t, _ := writeOf(q)
	for _, op := range t.Ops {
		if q.Status != http.StatusOK && q.maybe && (op.Op != wire.OpPut || op.Open) {
			r.unsure[op.Key] = true
		}
	}
}

// write takes a write of one key or several. One without an answer may happen at any
// time after it was sent, and is left out if nobody read what it wrote.
func (r *reader) write(q *request) {
	t, ok := writeOf(q)
	if !ok {
		return
	}
	done := q.Status == http.StatusOK
	for _, op := range t.Ops {
		value := decoded(op.ValueBase64)
		if done {
			r.changed(q, t, op, value)
		} else if q.maybe && r.wasRead[op.Key+value] && (op.Op == wire.OpPut || op.Op == wire.OpDelete) {
			r.add("key "+op.Key, q.start, math.MaxInt64, operation{kind: wrote, value: value, exchange: q.ID})
		}
	}
	guard := t.Guard
	if slices.ContainsFunc(t.Ops, func(op wire.TxnOp) bool { return op.Op == wire.OpMove }) {
		guard = wire.GuardHeld
	}
	for _, token := range slices.AppendSeq([]uint64{t.Token}, maps.Values(t.Tokens)) {
		g := r.grants[token]
		if !done || g == nil {
			continue
		}
		r.onLease(g.name, q.start, q.End, operation{kind: used, token: token, exchange: q.ID})
		if guard == wire.GuardHeld {
			r.onLease(g.name, q.start, q.End, operation{kind: held, token: token, exchange: q.ID})
		}
	}
}

// changed takes an operation of a write that was accepted.
func (r *reader) changed(q *request, t wire.TxnRequest, op wire.TxnOp, value string) {
	did := operation{value: value, lease: op.Lease, open: op.Open, exchange: q.ID}
	if g := r.grants[t.Token]; g != nil {
		did.lease = g.name
	}
	switch op.Op {
	case wire.OpPut, wire.OpDelete:
		did.kind = wrote
	case wire.OpFence:
		did.kind = fenced
	case wire.OpMove:
		did.kind, did.lease = moved, op.To
	default:
		return
	}
	if r.unsure[op.Key] {
		did.lease = ""
	}
	r.add("key "+op.Key, q.start, q.End, did)
}
