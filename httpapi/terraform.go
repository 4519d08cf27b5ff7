package httpapi

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"fencepost/cluster"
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
type states struct {
	node    Node
	backend *terraform.Backend
}

func stateOf(x *exchange) terraform.Request {
	return terraform.Request{Attempt: x.attempt(), Name: x.name}
}

func (s states) get(x *exchange) error {
	r, err := s.backend.Get(x.r.Context(), &x.caller, stateOf(x), x.query.back)
	x.note(r.Meta)
	if err != nil {
		return err
	}
	state, size, header := r.Value, r.Value.Size, x.w.Header()
	reserve := func(bytes int) error { return x.ticket.Reserve(x.r.Context(), bytes) }
	if err := reserve(min(size, terraform.SendBytes)); err != nil {
		return err
	}
	asStored := state.Compressed && acceptsGzip(x.r.Header)
	if asStored {
		size, header["Content-Encoding"] = state.StoredBytes, []string{"gzip"}
	}
	header["Etag"], header["Content-Type"], header["Content-Length"] = []string{entityTag(state.Version())}, []string{contentTypeJSON}, []string{strconv.Itoa(size)}
	x.w.WriteHeader(http.StatusOK)
	x.ticket.Leave() // a reader that is slow takes no place
	if x.r.Method != http.MethodHead && s.backend.Send(x.r.Context(), &x.w, state, asStored, reserve) != nil {
		panic(http.ErrAbortHandler) // half a state must not look whole
	}
	return nil
}

// acceptsGzip ignores weights: a client that gives gzip one gets the state as it was uploaded.
func acceptsGzip(h http.Header) bool {
	return slices.Contains(strings.Split(strings.ReplaceAll(strings.Join(h["Accept-Encoding"], ","), " ", ""), ","), "gzip")
}

func (s states) put(x *exchange) error {
	x.status = s.node.Status() // the upload may have outlasted a leader
	r, err := s.backend.Put(x.r.Context(), &x.caller, stateOf(x), x.query.lock, x.body)
	return respond(x, r, err)
}

// The rest of a refused state is read and thrown away within these bounds, drainStep bytes at a time.
const (
	drainBound = 30 * time.Second
	drainBytes = 256 << 20
	drainStep  = 16 << 10
)

// refuseUnreadState answers at once, and then lets the client finish sending. If the connection broke
// first, Terraform would retry, and report that in place of the status.
func (h *Handler) refuseUnreadState(x *exchange, err error) {
	if p, ok := errors.AsType[*problem.Error](err); ok && p.Code == wire.CodeTooLarge { // Terraform shows only the status
		h.log.Warn("a Terraform state is too large", "name", x.name, "content_length", x.r.ContentLength, "limit", p.LimitBytes)
	}
	x.ticket.DropState()
	control := http.NewResponseController(&x.w)
	duplex := control.EnableFullDuplex()
	h.refuse(x, closing(x, err))
	if duplex == nil && control.Flush() == nil {
		x.w.began = time.Now()
		for read := 0; read < drainBytes && time.Since(x.w.began) < drainBound; read += drainStep {
			if _, err := io.CopyN(io.Discard, x.r.Body, drainStep); err != nil {
				return
			}
			h.admission.Refused.Step()
		}
	}
}

func (s states) remove(x *exchange) error {
	r, err := s.backend.Delete(x.r.Context(), &x.caller, stateOf(x), x.query.lock, x.query.earlier)
	return respond(x, r, err)
}

// lock answers 200, since Terraform takes nothing else for success, or 423.
func (s states) lock(x *exchange) error {
	lock, err := decodeLock(x.body)
	if err != nil {
		return err
	}
	q := stateOf(x)
	q.Disconnected = disconnectCheck(x.r)
	r, err := s.backend.Lock(x.r.Context(), &x.caller, q, lock, x.body, x.query.ttlMS)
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
	r, err := s.backend.Unlock(x.r.Context(), &x.caller, stateOf(x), lock.ID, x.body)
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

// withStateUsage adds the size of the largest state, if there is one, to a node's limits. A state is
// refused only after its resources exist, and one apply can add much. So the warning begins at half
// the limit, and that of a quota of bytes begins two states earlier than usual.
func withStateUsage(limits []cluster.Usage, all terraform.Sizes) []cluster.Usage {
	if all.Bytes == 0 {
		return limits
	}
	limits = slices.Clone(limits)
	for i, u := range limits {
		usual := u.Max / 5 * 4
		if u.Unit == "bytes" {
			limits[i].WarnFrom = max(1, usual-min(usual, 2*uint64(all.StoredBytes)))
		}
	}
	limit := cluster.Limit{Name: wire.LimitTerraformState, Unit: "bytes", Remedy: "Split the configuration: a larger state cannot be saved"}
	if all.Limit < terraform.StateBytes {
		limit.Remedy = "Upgrade all members: until then, a larger state cannot be saved"
	}
	u := limit.Usage(uint64(all.Bytes), uint64(all.Limit), all.Largest)
	u.WarnFrom = u.Max / 2
	return append(limits, u)
}
