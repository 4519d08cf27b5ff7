package httpapi

import (
	"cmp"

	"fencepost/httpapi/wire"
)

// The types here decode requests in which a missing field differs from every value, zero included.
// Each embeds its wire type and shadows those fields with pointers: nil is a missing field.

type renewRequest struct {
	wire.RenewRequest
	TTLMS *uint64 `json:"ttl_ms"`
}

type renewManyRequest struct {
	wire.RenewManyRequest
	Leases []renewal `json:"leases"`
}

type renewal struct {
	wire.Renewal
	TTLMS *uint64 `json:"ttl_ms"`
}

type cancelRequest struct {
	wire.CancelRequest
	Ticket *uint64 `json:"ticket"`
}

type transferRequest struct {
	wire.TransferRequest
	To *string `json:"to"`
}

type txnRequest struct {
	wire.TxnRequest
	Token *uint64 `json:"token"`
	Lease *string `json:"lease"`
	Ops   []txnOp `json:"ops"`
}

type txnOp struct {
	wire.TxnOp
	Lease *string `json:"lease"`
	To    *string `json:"to"`
}

// orZero returns the value of an optional field, or zero if it is missing.
func orZero[T any](field *T) (value T) {
	if field != nil {
		value = *field
	}
	return value
}

// checkOptionalName is checkName for a field that may be missing.
func (l *Limits) checkOptionalName(field string, name *string) *invalidField {
	if name == nil {
		return nil
	}
	return l.checkName(field, *name)
}

// checkRenewal checks the token of a renewal, and its TTL if it has one.
func (l *Limits) checkRenewal(token uint64, ttlMS *uint64) *invalidField {
	if ttlMS == nil {
		return checkToken("token", token)
	}
	return cmp.Or(checkToken("token", token), within("ttl_ms", *ttlMS, l.MinTTLMS, l.MaxTTLMS))
}
