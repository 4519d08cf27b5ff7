package httpapi

import (
	"errors"
	"net/http"

	"github.com/go-json-experiment/json"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/terraform"
	"fencepost/httpapi/wire"
)

const (
	// terraformPath is where Terraform's backend is. The names of leases and keys begin like the path.
	terraformPath            = "/tf/"
	methodLock, methodUnlock = "LOCK", "UNLOCK"
)

// states has the handlers of /tf.
type states struct{ backend *terraform.Backend }

func stateOf(x *exchange) terraform.Request {
	return terraform.Request{Attempt: x.attempt(), Name: x.name}
}

func (s states) get(x *exchange) error {
	r, err := s.backend.Get(x.r.Context(), &x.caller, stateOf(x), x.query.back)
	if x.note(r.Meta); err != nil {
		return err
	}
	size := len(r.Value) * terraform.PartBytes
	if err := x.ticket.Reserve(x.r.Context(), size); err != nil {
		return err
	}
	state := make([]byte, 0, size)
	for _, part := range r.Value {
		state = append(state, part.Value...)
	}
	x.w.Header()["Etag"] = []string{entityTag(r.Value[0].Version)}
	return x.send(http.StatusOK, contentTypeJSON, state)
}

func (s states) put(x *exchange) error {
	r, err := s.backend.Put(x.r.Context(), &x.caller, stateOf(x), x.query.lock, x.body)
	return respond(x, r, err)
}

// lock answers 200, since Terraform takes nothing else for success, or 423.
func (s states) lock(x *exchange) error {
	lock, err := decodeLock(x.body)
	if err != nil {
		return err
	}
	r, err := s.backend.Lock(x.r.Context(), &x.caller, stateOf(x), lock, x.query.ttlMS)
	if other, ok := errors.AsType[*terraform.LockedError](err); ok {
		x.note(r.Meta)
		return x.send(http.StatusLocked, contentTypeJSON, x.encoder.Append(nil, &other.Lock))
	}
	return respond(x, r, err)
}

func (s states) unlock(x *exchange) error {
	lock, err := decodeLock(x.body)
	if err != nil {
		return err
	}
	r, err := s.backend.Unlock(x.r.Context(), &x.caller, stateOf(x), lock.ID)
	return respond(x, r, err)
}

// decodeLock reads what Terraform says of a lock. Later versions may say more.
func decodeLock(body []byte) (*wire.TerraformLock, error) {
	lock := &wire.TerraformLock{}
	switch {
	case len(body) == 0:
	case json.Unmarshal(body, lock) != nil:
		return nil, problem.Invalid("body", "must be the JSON document of a lock")
	case lock.ID == "":
		return nil, problem.Invalid("ID", "is required")
	}
	return lock, nil
}
