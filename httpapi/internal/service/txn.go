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

// A Txn is a request for a transaction: a guarded write of several keys.
type Txn struct {
	Attempt
	document.Txn // the decoded JSON body; its pointer fields are nil if the body leaves them out
	// The Fencing-* and If-* headers, and the JSON body, as the client sent them, for the request digest.
	Headers FenceHeaders
	Body    []byte
}

// Txn applies all operations of a transaction, or none.
func (s *Service) Txn(ctx context.Context, c *Caller, req Txn) (r Result[*wire.Txn], err error) {
	command, err := s.limits.txnCommand(&req.Txn)
	if err == nil {
		// A transaction takes its conditions from its body. Refuse headers such as If-Match, which would have no
		// effect.
		err = req.Headers.refuseIgnoredChecks(command)
	}
	if err != nil {
		return r, err
	}
	written, err := s.Write(ctx, c, Write{Attempt: req.Attempt, Command: command, Digest: req.Headers.addTo(NewDigest("POST /v1/txn")).Body(req.Body)})
	r.Meta = written.Meta
	if err != nil {
		return r, err
	}
	r.Value = &wire.Txn{Version: written.Value.Version, Results: make([]wire.TxnResult, len(written.Value.Ops))}
	for i, op := range written.Value.Ops {
		r.Value.Results[i] = wire.TxnResult{Op: enumName(fsmpb.WriteOp_Kind_name, op.Kind, "KIND_"), Key: op.Key, Version: op.Version, Deleted: op.Deleted, Watermark: op.Watermark}
	}
	return r, nil
}

// txnCommand validates a transaction, and converts it to a Write command.
func (l *Limits) txnCommand(req *document.Txn) (*fsmpb.Write, error) {
	guard, guardOK := parseGuard(req.Guard)
	tokens, err := l.tokensOf(req)
	switch {
	case err != nil:
		return nil, err
	case !guardOK:
		return nil, problem.Invalid("guard", `must be "latest" or "held"`)
	case len(req.Ops) > l.TxnOps:
		return nil, problem.TooMany("ops", len(req.Ops), l.TxnOps)
	case len(req.Ops) == 0:
		return nil, problem.Invalid("ops", "must have 1 to "+strconv.Itoa(l.TxnOps)+" elements")
	}
	command := &fsmpb.Write{Tokens: tokens, Guard: guard, Ops: make([]*fsmpb.WriteOp, len(req.Ops))}
	seen := make(map[string]bool, len(req.Ops)) // the keys so far; a key may occur in only one operation
	var tooLarge error                          // about the first value that is too large; returned only if nothing else is wrong
	for i := range req.Ops {
		op, err := l.writeOp(&req.Ops[i], tokens, len(req.Tokens) > 0)
		if err == nil && seen[op.Key] {
			err = problem.Invalid("key", "is another operation's too")
		}
		if err != nil {
			return nil, problem.InElement("ops", i, err)
		}
		if len(op.Value) > l.ValueBytes && tooLarge == nil {
			tooLarge = problem.InElement("ops", i, problem.TooLarge("value_base64", int64(len(op.Value)), int64(l.ValueBytes)))
		}
		command.Ops[i], seen[op.Key] = op, true
	}
	if len(tokens) == 0 {
		return nil, &problem.Error{Code: wire.CodeTokenRequired, Field: "token", Detail: "every write names the token of its lease in token, or several in tokens"}
	}
	return command, tooLarge
}

// tokensOf validates and returns the tokens of a transaction, sorted by the name of their lease. A request gives
// either one token (the field token, optionally with lease), or a map from leases to tokens (the field tokens).
func (l *Limits) tokensOf(req *document.Txn) ([]*fsmpb.LeaseToken, error) {
	hasSingleToken := req.Token != nil
	switch {
	case len(req.Tokens) > l.TxnOps:
		return nil, problem.TooMany("tokens", len(req.Tokens), l.TxnOps)
	case req.Tokens != nil && (hasSingleToken || req.Lease != nil):
		return nil, problem.Invalid("tokens", "takes the place of token and lease")
	case hasSingleToken:
		e := cmp.Or(checkToken("token", *req.Token), l.checkOptionalName("lease", req.Lease))
		return []*fsmpb.LeaseToken{{Token: *req.Token, Lease: orZero(req.Lease)}}, e
	}
	var tokens []*fsmpb.LeaseToken
	for _, lease := range slices.Sorted(maps.Keys(req.Tokens)) {
		if e := cmp.Or(l.CheckName("tokens", lease), checkToken("tokens."+lease, req.Tokens[lease])); e != nil {
			return nil, e
		}
		tokens = append(tokens, &fsmpb.LeaseToken{Lease: lease, Token: req.Tokens[lease]})
	}
	return tokens, nil
}

// writeOp validates one operation of a transaction, and converts it to its form in the command. There, a lease is
// identified by its index in tokens. hasTokenMap is true if the request used the field tokens, and not token.
func (l *Limits) writeOp(req *document.TxnOp, tokens []*fsmpb.LeaseToken, hasTokenMap bool) (*fsmpb.WriteOp, error) {
	// Look up "put" as KIND_PUT, and so on. An unknown operation gives 0.
	kind := fsmpb.WriteOp_Kind(fsmpb.WriteOp_Kind_value["KIND_"+strings.ToUpper(req.Op)])
	isPut, isCheck, isMove := kind == fsmpb.WriteOp_KIND_PUT, kind == fsmpb.WriteOp_KIND_CHECK, kind == fsmpb.WriteOp_KIND_MOVE
	op := &fsmpb.WriteOp{Kind: kind, Key: req.Key, ContentType: req.ContentType, IfVersion: req.IfVersion, Open: req.Open, Force: req.Force}
	if e := cmp.Or(l.CheckName("key", req.Key), CheckLength("content_type", req.ContentType, MaxContentType)); e != nil {
		return op, e
	}
	// indexOf returns the index of a lease in tokens, or -1. An operation can only name leases of the field tokens.
	indexOf := func(lease *string) int {
		return slices.IndexFunc(tokens, func(t *fsmpb.LeaseToken) bool { return hasTokenMap && lease != nil && t.Lease == *lease })
	}
	// by is the lease whose token performs the operation, and to is the lease that a move gives the key to.
	by, to := indexOf(req.Lease), indexOf(req.To)
	valueOK := true
	if req.ValueBase64 != nil {
		op.Value, valueOK = decodeBase64(*req.ValueBase64)
	}
	// The first broken rule refuses the operation. Its field and detail form one sentence. A check only compares a
	// key's version. A move gives a key to another lease (to), or leaves it without an owner (open). With force, an
	// admin can move a key without its owner's token.
	for _, rule := range [...]struct {
		field  string
		broken bool
		detail string
	}{
		{"op", kind == 0 || strings.ToLower(req.Op) != req.Op, `must be "put", "delete", "fence", "check" or "move"`},
		{"value_base64", isPut && req.ValueBase64 == nil, "is required of a put"},
		{"value_base64", !isPut && req.ValueBase64 != nil, "belongs to a put only"},
		{"value_base64", !valueOK, "must be standard base64 with padding"},
		{"content_type", !isPut && req.ContentType != "", "belongs to a put only"},
		{"content_type", !storable(req.ContentType), notStorable},
		{"if_version", isCheck && req.IfVersion == nil, "is required of a check"},
		{"if_version", req.IfVersion != nil && *req.IfVersion > wire.MaxNumber, "must be below 2^53"},
		{"open", req.Open && !isPut && !isMove, "belongs to a put or a move"},
		{"to", req.To != nil && !isMove, "belongs to a move only"},
		// A move needs exactly one of to and open.
		{"to", isMove && req.Open == (req.To != nil), "or open is required of a move, and not both"},
		{"to", req.To != nil && to < 0, "must be a lease of tokens"},
		{"force", req.Force && !isMove, "belongs to a move only"},
		{"lease", req.Lease != nil && by < 0, "must be a lease of tokens"},
		// With the field tokens, an operation must name its lease. Two kinds need not: a check, and a forced move to
		// another lease.
		{"lease", req.Lease == nil && hasTokenMap && !isCheck && !(req.Force && req.To != nil), "is required with tokens: it says whose token acts here"},
	} {
		if rule.broken {
			return op, problem.Invalid(rule.field, rule.detail)
		}
	}
	if to >= 0 && req.To != nil {
		op.To = new(uint32(to))
	}
	switch {
	case req.Lease != nil:
		op.By = uint32(by)
	case req.Force && req.To != nil: // a forced move that names no acting lease uses the token of its target
		op.By = uint32(to)
	}
	return op, nil
}

// decodeBase64 decodes standard base64 with padding, and reports whether s was valid. It ignores line breaks.
func decodeBase64(s string) ([]byte, bool) {
	value, err := base64.StdEncoding.Strict().DecodeString(s)
	return value, err == nil
}
