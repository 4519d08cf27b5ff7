package httpapi

import (
	"encoding/json/v2"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/terraform"
	"fencepost/httpapi/wire"
)

// This file serves the HTTP backend of Terraform and OpenTofu, which store and lock their state files through it.
// "State" here always means such a Terraform state. Package terraform keeps each state in keys, and its lock in a
// lease.

const (
	// terraformPath is the prefix of the backend's paths. The names of its leases and keys begin with "tf/", too.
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

// get sends a state: the newest, or with the parameter back=n, that of n runs earlier. If the state is stored
// compressed and the client accepts gzip, it is sent as stored.
func (s states) get(x *exchange) error {
	r, err := s.backend.Get(x.r.Context(), &x.caller, terraformRequest(x), x.query.back)
	x.applyMeta(r.Meta)
	if err != nil {
		return err
	}
	state, size, header := r.Value, r.Value.Size, x.w.Header()
	reserve := func(bytes int) error { return x.ticket.ReserveAnswer(x.r.Context(), bytes) }
	// The state is in the cluster's memory already, so reserve only the buffers for sending (SendBytes). If the state
	// is deleted during the download, only backend.Send keeps it in memory, and then calls reserve for it.
	if err := reserve(min(size, terraform.SendBytes)); err != nil {
		return err
	}
	asStored := state.Compressed && acceptsGzip(x.r.Header)
	if asStored {
		size, header["Content-Encoding"] = state.StoredBytes, []string{"gzip"}
	}
	header["Etag"], header["Content-Type"], header["Content-Length"] = []string{entityTag(state.Version())}, []string{contentTypeJSON}, []string{strconv.Itoa(size)}
	x.w.WriteHeader(http.StatusOK)
	x.ticket.FreeSlot() // so that a slow reader doesn't occupy it
	if x.r.Method != http.MethodHead && s.backend.Send(x.r.Context(), &x.w, state, asStored, reserve) != nil {
		panic(http.ErrAbortHandler) // so that a partial state doesn't look complete
	}
	return nil
}

// acceptsGzip reports whether Accept-Encoding lists gzip without a weight. Weights are not parsed: a client that
// sends "gzip;q=0.5" gets the state uncompressed, as it was uploaded.
func acceptsGzip(h http.Header) bool {
	return slices.Contains(strings.Split(strings.ReplaceAll(strings.Join(h["Accept-Encoding"], ","), " ", ""), ","), "gzip")
}

// put saves the uploaded state.
func (s states) put(x *exchange) error {
	x.status = s.node.Status() // the leader may have changed during the upload
	r, err := s.backend.Put(x.r.Context(), &x.caller, terraformRequest(x), x.query.lockID, x.body)
	return respond(x, r, err)
}

// These bound the draining of a refused upload, which reads and discards the rest of its body.
const (
	drainBound = 30 * time.Second // the longest time to drain
	drainBytes = 256 << 20        // the most bytes to drain
	drainStep  = 16 << 10         // the bytes to drain at a time
)

// refuseUnreadState refuses a request whose body has not been read to its end. It sends the refusal immediately, and
// then discards the rest of the body. If the connection were closed while Terraform was still sending, Terraform
// would retry, and then report the broken connection instead of the status.
func (h *Handler) refuseUnreadState(x *exchange, err error) {
	// Terraform shows its user only the status, so log the details.
	if p, ok := errors.AsType[*problem.Error](err); ok && p.Code == wire.CodeTooLarge {
		h.log.Warn("a Terraform state is too large", "name", x.name, "content_length", x.r.ContentLength, "limit", p.LimitBytes)
	}
	x.ticket.FreeState()
	control := http.NewResponseController(&x.w)
	duplexErr := control.EnableFullDuplex() // allows reading the body after the answer has been written
	h.refuse(x, closeIfRefused(x, err))     // sends the refusal, with "Connection: close"
	if duplexErr == nil && control.Flush() == nil {
		x.w.began = time.Now() // the metrics time the request up to here, without the draining
		for read := 0; read < drainBytes && time.Since(x.w.began) < drainBound; read += drainStep {
			if _, err := io.CopyN(io.Discard, x.r.Body, drainStep); err != nil {
				return
			}
			h.admission.RefusedBodies.Yield()
		}
	}
}

// remove deletes the states of a name: all of them with all=true, or all but the newest with earlier=true. The router
// has already refused a request with neither.
func (s states) remove(x *exchange) error {
	if x.query.all && x.query.earlier {
		return problem.Invalid("all", "does not go with earlier: give one of them")
	}
	r, err := s.backend.Delete(x.r.Context(), &x.caller, terraformRequest(x), x.query.lockID, x.query.earlier)
	return respond(x, r, err)
}

// lock acquires a state's lock. It answers 200, the only status that Terraform takes for success, or 423 with a
// description of the existing lock.
func (s states) lock(x *exchange) error {
	lock, err := decodeLock(x.body)
	if err != nil {
		return err
	}
	request := terraformRequest(x)
	request.Disconnected = disconnectCheck(x.r)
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

// decodeLock decodes the body of a LOCK or UNLOCK. It ignores unknown fields, which later versions of Terraform may
// add. An empty body, which 'terraform force-unlock' sends, gives an empty lock.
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
// state. If there are no states, it returns limits unchanged. sizes.Largest is the name of that state, and sizes.Bytes
// its size as uploaded.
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
	u := limit.Usage(uint64(sizes.Bytes), terraform.StateBytes, sizes.Largest)
	u.WarnFrom = u.Max / 2
	return append(limits, u)
}
