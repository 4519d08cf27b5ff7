package httpapi

import (
	"github.com/go-json-experiment/json"

	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/service"
)

// keys has the handlers of /v1/kv and /v1/txn.
type keys struct {
	service *service.Service
	arrays  json.Options // to decode requests that have arrays
}

func (k keys) put(x *exchange) error {
	r, err := k.service.Put(x.r.Context(), &x.caller, service.KeyWrite{
		Attempt: x.attempt(), Name: x.name, Fence: x.fence, Value: x.body, ContentType: x.r.Header.Get("Content-Type"),
	})
	return respond(x, r, err)
}

func (k keys) remove(x *exchange) error {
	r, err := k.service.Delete(x.r.Context(), &x.caller, service.KeyWrite{Attempt: x.attempt(), Name: x.name, Fence: x.fence})
	return respond(x, r, err)
}

func (k keys) raise(x *exchange) error {
	r, err := k.service.Fence(x.r.Context(), &x.caller, service.KeyWrite{Attempt: x.attempt(), Name: x.name, Fence: x.fence})
	return respond(x, r, err)
}

func (k keys) txn(x *exchange) error {
	q := service.Txn{Attempt: x.attempt(), Headers: fenceHeaders(x.r.Header), Body: x.body}
	if err := document.DecodeTxn(x.body, &q.Txn, k.arrays); err != nil {
		return err
	}
	r, err := k.service.Txn(x.r.Context(), &x.caller, q)
	return respond(x, r, err)
}
