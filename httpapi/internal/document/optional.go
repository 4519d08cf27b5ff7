package document

import "fencepost/httpapi/wire"

// The types in this file decode requests in which a missing field must be told from every value, including zero. Each
// type embeds its struct from package wire, and shadows those fields with pointers, which stay nil if the field is
// missing.

type Renew struct {
	wire.RenewRequest
	TTLMS *uint64 `json:"ttl_ms"`
}

type RenewMany struct {
	wire.RenewManyRequest
	Leases []renewal `json:"leases"`
}

type renewal struct {
	wire.Renewal
	TTLMS *uint64 `json:"ttl_ms"`
}

type Cancel struct {
	wire.CancelRequest
	Ticket  *uint64 `json:"ticket"`
	Attempt *uint64 `json:"attempt"`
}

type DeletePrefix struct {
	wire.DeletePrefixRequest
	AsOf *uint64 `json:"as_of"`
}

type Transfer struct {
	wire.TransferRequest
	To *string `json:"to"`
}

type Txn struct {
	wire.TxnRequest
	Token *uint64 `json:"token"`
	Lease *string `json:"lease"`
	Ops   []TxnOp `json:"ops"`
}

type TxnOp struct {
	wire.TxnOp
	Lease *string `json:"lease"`
	To    *string `json:"to"`
}
