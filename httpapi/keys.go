package httpapi

import (
	"net/http"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// formType is what 'curl -d' says of every body. Nobody chose it, so it is not stored.
const formType = "application/x-www-form-urlencoded"

// put answers PUT /v1/kv/{key}.
func (x *exchange) put() {
	f, ok := x.readFence()
	if !ok || !x.readKey() {
		return
	}
	var contentType string
	if given := x.r.Header["Content-Type"]; len(given) > 0 {
		contentType = given[0]
		if len(given) > 1 || !storable(contentType) {
			x.invalid("Content-Type", "must be given once, and "+notStorable)
			return
		}
		if contentType == formType {
			contentType = ""
		}
	}
	if !x.readBody(x.h.limits.ValueBytes) {
		return
	}
	op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: x.name, Value: x.body, ContentType: contentType, Open: f.open}
	reply, ok := x.writeOne("/v1/kv/"+x.name, f, op, contentType)
	if !ok {
		return
	}
	x.ok(&wire.Put{Key: x.name, Version: reply.Outcome.Version, Watermark: reply.Outcome.Ops[0].Watermark})
}

// storable says whether a Content-Type can be kept and given back in a header.
func storable(s string) bool {
	if len(s) > maxContentType {
		return false
	}
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// remove answers DELETE /v1/kv/{key}.
func (x *exchange) remove() {
	f, ok := x.readFence()
	if !ok || !x.readKey() || !x.readNoBody() {
		return
	}
	op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: x.name}
	reply, ok := x.writeOne("/v1/kv/"+x.name, f, op, "")
	if !ok {
		return
	}
	x.ok(&wire.Deleted{Key: x.name, Deleted: reply.Outcome.Ops[0].Deleted, Watermark: reply.Outcome.Ops[0].Watermark})
}

// raise answers POST /v1/kv/{key}/fence.
func (x *exchange) raise() {
	f, ok := x.readFence()
	if !ok || !x.readKey() || !x.readNoBody() {
		return
	}
	op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_FENCE, Key: x.name}
	reply, ok := x.writeOne("/v1/kv/"+x.name+"/fence", f, op, "")
	if !ok {
		return
	}
	x.ok(&wire.Fenced{Key: x.name, Watermark: reply.Outcome.Ops[0].Watermark})
}

// writeOne proposes a write of one key and answers everything but success.
func (x *exchange) writeOne(path string, f fence, op *fsmpb.WriteOp, contentType string) (reply cluster.Reply[*fsmpb.Outcome], ok bool) {
	if !x.mayName(f.lease) || x.elsewhere(true) {
		return reply, false
	}
	op.IfVersion = f.ifVersion
	c := &fsmpb.Write{
		Tokens: []*fsmpb.LeaseToken{{Token: f.token, Lease: f.lease}}, Guard: f.guard, Ops: []*fsmpb.WriteOp{op},
		Request: x.request(path, func(d *digest) {
			x.askFence(d)
			if x.r.Method == http.MethodPut { // elsewhere it is not looked at
				d.text(contentType)
			}
			d.bytes(x.body)
		}),
	}
	if !x.ifExists() {
		return x.write(c, false)
	}
	c.Principal = x.caller
	reply, err := x.proposeIfExists(c)
	if err != nil {
		x.failed(err, true)
		return reply, false
	}
	return reply, x.written(c, reply, 1, false)
}

// write proposes a write and answers everything but success.
func (x *exchange) write(c *fsmpb.Write, ofTxn bool) (reply cluster.Reply[*fsmpb.Outcome], ok bool) {
	c.Principal = x.caller
	count := len(c.Ops)
	if x.keyIsOurs {
		c.Request.Key = "" // the entry gives it one, which takes less room
	}
	x.h.admission.turns.yield(x.r.Context(), c.Ops)
	reply, err := x.h.node.Write(x.r.Context(), x.received, c)
	if err != nil {
		if x.keyIsOurs {
			x.key = reply.Key
		}
		x.failed(err, true)
		return reply, false
	}
	return reply, x.written(c, reply, count, ofTxn)
}

// written says whether a write of count operations was done, and answers its refusal if not.
func (x *exchange) written(c *fsmpb.Write, reply cluster.Reply[*fsmpb.Outcome], count int, ofTxn bool) bool {
	x.setIndex(reply.Index)
	if p := x.refusal(reply.Outcome, reply.Waited, ofTxn); p != nil {
		for _, t := range c.Tokens {
			if p.Code == wire.CodeWrongLease && p.Lease != "" && p.Key == "" && t.Token == p.Token && t.Lease != p.Lease {
				p.Detail = belongsElsewhere(reply.Outcome, t.Lease)
			}
		}
		x.problem(p)
		return false
	}
	if len(reply.Outcome.Ops) != count {
		x.failed(errOps, true)
		return false
	}
	for _, op := range reply.Outcome.Ops {
		x.reviewName(op.Key)
	}
	return true
}
