package httpapi

import (
	"cmp"
	"encoding/base64"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// errOps would be a bug: a write that was done must say so of each operation.
var errOps = errors.New("the outcome of a write lacks operations")

// txn answers POST /v1/txn.
func (x *exchange) txn() {
	if !x.readKey() || !x.readDocument(x.h.limits.BatchBytes) {
		return
	}
	c, large, e := x.h.decodeTxn(x.body)
	if !x.valid(e) {
		return
	}
	if len(c.Tokens) == 0 {
		x.problem(&wire.Problem{Code: wire.CodeTokenRequired, Field: "token", Detail: "every write names the token of its lease in token, or several in tokens"})
		return
	}
	if large != "" {
		x.tooLarge(large, x.h.limits.ValueBytes)
		return
	}
	if !x.noIgnoredChecks(c) {
		return
	}
	for _, t := range c.Tokens {
		if !x.mayName(t.Lease) {
			return
		}
	}
	for _, op := range c.Ops {
		if !x.may(actionOf(op), op.Key) || op.Force && !x.may(access.Admin, "") {
			return
		}
	}
	if x.elsewhere(true) {
		return
	}
	c.Request = x.request("/v1/txn", func(d *digest) {
		x.askFence(d)
		d.bytes(x.body)
	})
	reply, ok := x.write(c, true)
	if !ok {
		return
	}
	results := make([]wire.TxnResult, len(reply.Outcome.Ops))
	for i, r := range reply.Outcome.Ops {
		results[i] = wire.TxnResult{Op: nameOf(fsmpb.WriteOp_Kind_name, r.Kind, "KIND_"), Key: r.Key, Version: r.Version, Deleted: r.Deleted, Watermark: r.Watermark}
	}
	x.ok(&wire.Txn{Version: reply.Outcome.Version, Results: results})
}

// actionOf is what the caller must be allowed to do with the key of an operation.
func actionOf(op *fsmpb.WriteOp) access.Action {
	if op.Kind == fsmpb.WriteOp_KIND_CHECK {
		return access.Read
	}
	return access.Write
}

// decodeTxn reads the body of a transaction. It has no tokens if none was given;
// large names a value above the limit.
func (h *Handler) decodeTxn(body []byte) (c *fsmpb.Write, large string, e *invalidField) {
	q := txnRequest{TxnRequest: wire.TxnRequest{Guard: wire.GuardLatest}}
	var bounds []json.Options
	if len(body) > smallBytes { // a small one has no room for more operations than fit into memory
		bounds = append(bounds, h.arrays)
	}
	if e := decode(body, &q, bounds...); e != nil {
		return nil, "", e
	}
	guard, ok := guardOf(q.Guard)
	tokens, e := h.limits.tokensOf(&q)
	switch {
	case e != nil:
		return nil, "", e
	case !ok:
		return nil, "", &invalidField{"guard", `must be "latest" or "held"`}
	case len(q.Ops) == 0 || len(q.Ops) > h.limits.TxnOps:
		return nil, "", &invalidField{"ops", "must have 1 to " + strconv.Itoa(h.limits.TxnOps) + " elements"}
	}
	c = &fsmpb.Write{Tokens: tokens, Guard: guard, Ops: make([]*fsmpb.WriteOp, len(q.Ops))}
	seen := make(map[string]bool, len(q.Ops))
	for i := range q.Ops {
		op, e := h.limits.writeOp(&q.Ops[i], tokens, len(q.Tokens) > 0)
		if e == nil && seen[op.Key] {
			e = &invalidField{"key", "is another operation's too"}
		}
		if e != nil {
			return nil, "", e.of("ops", i)
		}
		if len(op.Value) > h.limits.ValueBytes && large == "" {
			large = "ops[" + strconv.Itoa(i) + "].value_base64"
		}
		c.Ops[i], seen[op.Key] = op, true
	}
	return c, large, nil
}

// tokensOf are the tokens of a transaction, in the order of their leases.
func (l *Limits) tokensOf(q *txnRequest) ([]*fsmpb.LeaseToken, *invalidField) {
	one := q.Token != nil
	switch {
	case len(q.Tokens) > l.TxnOps:
		return nil, &invalidField{"tokens", "must not have more than " + strconv.Itoa(l.TxnOps) + " elements"}
	case q.Tokens != nil && (one || q.Lease != nil):
		return nil, &invalidField{"tokens", "takes the place of token and lease"}
	case one:
		e := cmp.Or(checkToken("token", *q.Token), l.checkOptionalName("lease", q.Lease))
		return []*fsmpb.LeaseToken{{Token: *q.Token, Lease: orZero(q.Lease)}}, e
	}
	var tokens []*fsmpb.LeaseToken
	for _, lease := range slices.Sorted(maps.Keys(q.Tokens)) {
		if e := cmp.Or(l.checkName("tokens", lease), checkToken("tokens."+lease, q.Tokens[lease])); e != nil {
			return nil, e
		}
		tokens = append(tokens, &fsmpb.LeaseToken{Lease: lease, Token: q.Tokens[lease]})
	}
	return tokens, nil
}

// writeOp is the log's form of an operation, which names leases by their place in tokens. several
// says that the request has tokens in place of one token.
func (l *Limits) writeOp(q *txnOp, tokens []*fsmpb.LeaseToken, several bool) (*fsmpb.WriteOp, *invalidField) {
	kind := fsmpb.WriteOp_Kind(fsmpb.WriteOp_Kind_value["KIND_"+strings.ToUpper(q.Op)])
	put, check, move := kind == fsmpb.WriteOp_KIND_PUT, kind == fsmpb.WriteOp_KIND_CHECK, kind == fsmpb.WriteOp_KIND_MOVE
	op := &fsmpb.WriteOp{Kind: kind, Key: q.Key, ContentType: q.ContentType, IfVersion: q.IfVersion, Open: q.Open, Force: q.Force}
	if e := l.checkName("key", q.Key); e != nil {
		return op, e
	}
	place := func(lease *string) int {
		return slices.IndexFunc(tokens, func(t *fsmpb.LeaseToken) bool { return several && lease != nil && t.Lease == *lease })
	}
	by, to := place(q.Lease), place(q.To)
	valueOK := true
	if q.ValueBase64 != nil {
		op.Value, valueOK = decodeBase64(*q.ValueBase64)
	}
	for _, rule := range [...]struct {
		field  string
		broken bool
		detail string
	}{
		{"op", kind == 0 || strings.ToLower(q.Op) != q.Op, `must be "put", "delete", "fence", "check" or "move"`},
		{"value_base64", put && q.ValueBase64 == nil, "is required of a put"},
		{"value_base64", !put && q.ValueBase64 != nil, "belongs to a put only"},
		{"value_base64", !valueOK, "must be standard base64 with padding"},
		{"content_type", !put && q.ContentType != "", "belongs to a put only"},
		{"content_type", !storable(q.ContentType), notStorable},
		{"if_version", check && q.IfVersion == nil, "is required of a check"},
		{"if_version", q.IfVersion != nil && *q.IfVersion > wire.MaxNumber, "must be below 2^53"},
		{"open", q.Open && !put && !move, "belongs to a put or a move"},
		{"to", q.To != nil && !move, "belongs to a move only"},
		{"to", move && q.Open == (q.To != nil), "or open is required of a move, and not both"},
		{"to", q.To != nil && to < 0, "must be a lease of tokens"},
		{"force", q.Force && !move, "belongs to a move only"},
		{"lease", q.Lease != nil && by < 0, "must be a lease of tokens"},
		{"lease", q.Lease == nil && several && !check && !(q.Force && q.To != nil), "is required with tokens: it says whose token acts here"},
	} {
		if rule.broken {
			return op, &invalidField{rule.field, rule.detail}
		}
	}
	if to >= 0 && q.To != nil {
		op.To = new(uint32(to))
	}
	switch {
	case q.Lease != nil:
		op.By = uint32(by)
	case q.Force && q.To != nil:
		op.By = uint32(to)
	}
	return op, nil
}

// decodeBase64 takes standard base64 with padding, in its one canonical form:
// the library's would skip line ends.
func decodeBase64(s string) ([]byte, bool) {
	value, err := base64.StdEncoding.Strict().DecodeString(s)
	return value, err == nil && !strings.ContainsAny(s, "\r\n")
}
