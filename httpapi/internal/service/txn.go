package service

import (
	"cmp"
	"context"
	"encoding/base64"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// A Txn is a guarded write of many keys.
type Txn struct {
	Attempt
	document.Txn
	// As they came, for the digest:
	Headers FenceHeaders
	Body    []byte
}

// Txn applies all operations or none.
func (s *Service) Txn(ctx context.Context, c *Caller, q Txn) (r Result[*wire.Txn], err error) {
	command, err := s.limits.txnCommand(&q.Txn)
	if err == nil {
		err = q.Headers.noIgnoredChecks(command)
	}
	if err != nil {
		return r, err
	}
	done, err := s.Write(ctx, c, Write{Attempt: q.Attempt, Command: command, Digest: q.Headers.addTo(NewDigest("POST /v1/txn")).Body(q.Body)})
	r.Meta = done.Meta
	if err != nil {
		return r, err
	}
	r.Value = &wire.Txn{Version: done.Value.Version, Results: make([]wire.TxnResult, len(done.Value.Ops))}
	for i, op := range done.Value.Ops {
		r.Value.Results[i] = wire.TxnResult{Op: nameOf(fsmpb.WriteOp_Kind_name, op.Kind, "KIND_"), Key: op.Key, Version: op.Version, Deleted: op.Deleted, Watermark: op.Watermark}
	}
	return r, nil
}

// txnCommand checks a transaction, and returns the log's form of it.
func (l *Limits) txnCommand(q *document.Txn) (*fsmpb.Write, error) {
	guard, ok := guardOf(q.Guard)
	tokens, err := l.tokensOf(q)
	switch {
	case err != nil:
		return nil, err
	case !ok:
		return nil, problem.Invalid("guard", `must be "latest" or "held"`)
	case len(q.Ops) > l.TxnOps:
		return nil, problem.TooMany("ops", len(q.Ops), l.TxnOps)
	case len(q.Ops) == 0:
		return nil, problem.Invalid("ops", "must have 1 to "+strconv.Itoa(l.TxnOps)+" elements")
	}
	c := &fsmpb.Write{Tokens: tokens, Guard: guard, Ops: make([]*fsmpb.WriteOp, len(q.Ops))}
	seen := make(map[string]bool, len(q.Ops))
	var large error
	for i := range q.Ops {
		op, err := l.writeOp(&q.Ops[i], tokens, len(q.Tokens) > 0)
		if err == nil && seen[op.Key] {
			err = problem.Invalid("key", "is another operation's too")
		}
		if err != nil {
			return nil, problem.InElement("ops", i, err)
		}
		if len(op.Value) > l.ValueBytes && large == nil {
			large = problem.InElement("ops", i, problem.TooLarge("value_base64", int64(len(op.Value)), int64(l.ValueBytes)))
		}
		c.Ops[i], seen[op.Key] = op, true
	}
	if len(tokens) == 0 {
		return nil, &problem.Error{Code: wire.CodeTokenRequired, Field: "token", Detail: "every write names the token of its lease in token, or several in tokens"}
	}
	return c, large
}

// tokensOf are the tokens of a transaction, in the order of their leases.
func (l *Limits) tokensOf(q *document.Txn) ([]*fsmpb.LeaseToken, error) {
	one := q.Token != nil
	switch {
	case len(q.Tokens) > l.TxnOps:
		return nil, problem.TooMany("tokens", len(q.Tokens), l.TxnOps)
	case q.Tokens != nil && (one || q.Lease != nil):
		return nil, problem.Invalid("tokens", "takes the place of token and lease")
	case one:
		e := cmp.Or(checkToken("token", *q.Token), l.checkOptionalName("lease", q.Lease))
		return []*fsmpb.LeaseToken{{Token: *q.Token, Lease: orZero(q.Lease)}}, e
	}
	var tokens []*fsmpb.LeaseToken
	for _, lease := range slices.Sorted(maps.Keys(q.Tokens)) {
		if e := cmp.Or(l.CheckName("tokens", lease), checkToken("tokens."+lease, q.Tokens[lease])); e != nil {
			return nil, e
		}
		tokens = append(tokens, &fsmpb.LeaseToken{Lease: lease, Token: q.Tokens[lease]})
	}
	return tokens, nil
}

// writeOp is the log's form of an operation, which names leases by their place in tokens. several
// says that the request has tokens in place of one token.
func (l *Limits) writeOp(q *document.TxnOp, tokens []*fsmpb.LeaseToken, several bool) (*fsmpb.WriteOp, error) {
	kind := fsmpb.WriteOp_Kind(fsmpb.WriteOp_Kind_value["KIND_"+strings.ToUpper(q.Op)])
	put, check, move := kind == fsmpb.WriteOp_KIND_PUT, kind == fsmpb.WriteOp_KIND_CHECK, kind == fsmpb.WriteOp_KIND_MOVE
	op := &fsmpb.WriteOp{Kind: kind, Key: q.Key, ContentType: q.ContentType, IfVersion: q.IfVersion, Open: q.Open, Force: q.Force}
	if e := cmp.Or(l.CheckName("key", q.Key), CheckLength("content_type", q.ContentType, MaxContentType)); e != nil {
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
			return op, problem.Invalid(rule.field, rule.detail)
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

// decodeBase64 takes standard base64 with padding. It skips line breaks.
func decodeBase64(s string) ([]byte, bool) {
	value, err := base64.StdEncoding.Strict().DecodeString(s)
	return value, err == nil
}
