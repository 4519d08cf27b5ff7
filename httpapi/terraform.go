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

// terraformRequest returns the backend's request for the state that the path names.
func terraformRequest(x *exchange) terraform.Request {
	return terraform.Request{Attempt: x.attempt(), Name: x.name}
}

func (s states) get(x *exchange) error {
	r, err := s.backend.Get(x.r.Context(), &x.caller, terraformRequest(x), x.query.back)
	x.applyMeta(r.Meta)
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
	r, err := s.backend.Put(x.r.Context(), &x.caller, terraformRequest(x), x.query.lock, x.body)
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
	duplexErr := control.EnableFullDuplex() // allows reading the body after the answer has been written
	h.refuse(x, closeIfRefused(x, err))     // sends the refusal, with "Connection: close"
	if duplexErr == nil && control.Flush() == nil {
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
	if x.query.all && x.query.earlier {
		return problem.Invalid("all", "does not go with earlier: give one of them")
	}
	r, err := s.backend.Delete(x.r.Context(), &x.caller, terraformRequest(x), x.query.lock, x.query.earlier)
	return respond(x, r, err)
}

// lock answers 200, since Terraform takes nothing else for success, or 423.
func (s states) lock(x *exchange) error {
	lock, err := decodeLock(x.body)
	if err != nil {
		return err
	}
	request := terraformRequest(x)
	request.Disconnected = disconnectCheck(x.r) // reports whether the client has disconnected before it gets the lock
	r, err := s.backend.Lock(x.r.Context(), &x.caller, request, lock, x.body, x.query.ttlMS)
	if locked, ok := errors.AsType[*terraform.LockedError](err); ok {
		x.applyMeta(r.Meta)
		return x.send(http.StatusLocked, contentTypeJSON, x.encoder.Append(nil, &locked.Lock))
	}
	return respond(x, r, err)
}

func (s states) unlock(x *exchange) error {
	lock, err := decodeLock(x.body)
	if err != nil {
		return err
	}
	r, err := s.backend.Unlock(x.r.Context(), &x.caller, terraformRequest(x), lock.ID, x.body)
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

// withStateUsage takes a list of how much a node uses of each limit, and adds an entry for the size of the largest
// state. If there are no states, it returns limits unchanged. sizes.Largest is the name of that state, sizes.Bytes its
// size as uploaded, and sizes.Limit the greatest allowed upload.
//
// It also lowers WarnFrom, the usage at which the cluster's status begins to warn, which is usually 80% of a limit. For
// a state's size, it is half of the limit. It is also lowered for the other limits that are measured in bytes.
// Operators need an early warning, because one 'terraform apply' can add a lot, and saves its state only after it has
// created the resources. A refusal then comes too late.
func withStateUsage(limits []cluster.Usage, sizes terraform.Sizes) []cluster.Usage {
	if sizes.Bytes == 0 {
		return limits
	}
	limits = slices.Clone(limits)
	for i, u := range limits {
		usualWarnFrom := u.Max / 5 * 4
		if u.Unit == "bytes" {
			// Warn earlier by twice the stored size of the largest state. The least value is 1, because 0 would select
			// the default.
			limits[i].WarnFrom = max(1, usualWarnFrom-min(usualWarnFrom, 2*uint64(sizes.StoredBytes)))
		}
	}
	limit := cluster.Limit{Name: wire.LimitTerraformState, Unit: "bytes", Remedy: "Split the configuration: a larger state cannot be saved"}
	if sizes.Limit < terraform.StateBytes { // a lower limit applies while some members run an older version
		limit.Remedy = "Upgrade all members: until then, a larger state cannot be saved"
	}
	u := limit.Usage(uint64(sizes.Bytes), uint64(sizes.Limit), sizes.Largest)
	u.WarnFrom = u.Max / 2
	return append(limits, u)
}
