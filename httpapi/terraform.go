package httpapi

import (
	"cmp"
	"encoding/hex"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// Terraform's and OpenTofu's backend "http" locks a state with the lease tf/NAME, and keeps it in
// keys of that lease. Its requests have no fencing token, but the ID of the lock, which is in the
// lease's metadata: so the token is looked up here.
const (
	// terraformPath is where it is. The names of leases and keys begin like the path.
	terraformPath = "/tf/"
	// lockTTL is for locks without ?ttl=. Terraform can't renew, but each upload of a state does.
	lockTTL = time.Hour
	// stateRuns is how many states are kept: the last one of each run that changed it.
	stateRuns = 10
	// stateBytes is the size of the largest state, and partBytes that of its parts. In one entry of
	// the log, it would hold up heartbeats, so that the leader loses its leadership.
	stateBytes = 4 << 20
	partBytes  = 512 << 10
	// savingBound is how long an upload waits for its turn.
	savingBound = 10 * time.Second

	methodLock, methodUnlock = "LOCK", "UNLOCK"
	lockID, lockOperation    = "lock", "operation" // in the metadata of the lease
)

// A state is in one of the keys tf/NAME/0 to tf/NAME/10. What doesn't fit is in more keys, such as
// tf/NAME/0.1, and the last part is shorter than the others, or empty. The first part is written
// last. So there is a whole state, or none.
func partKey(first string, part int) string {
	if part == 0 {
		return first
	}
	return first + "." + strconv.Itoa(part)
}

// stored is a part of a state. A key that belongs to another lease is none, whatever its name.
func stored(s *fsm.State, name, key string) (part *fsm.Key, ok bool) {
	k, ok := s.Key(key)
	return k, ok && k.Present && k.Lease == name
}

// firstParts lists the first parts of all states of that name, the newest first.
func firstParts(s *fsm.State, name string) (first []*fsm.Key) {
	for i := range stateRuns + 1 {
		if k, ok := stored(s, name, name+"/"+strconv.Itoa(i)); ok {
			first = append(first, k)
		}
	}
	slices.SortFunc(first, func(a, b *fsm.Key) int { return cmp.Compare(b.Version, a.Version) })
	return first
}

// partsOf are all parts of a state. It is not whole if somebody has deleted one by hand.
func partsOf(s *fsm.State, name string, first *fsm.Key) (parts []*fsm.Key, whole bool) {
	parts = []*fsm.Key{first}
	for len(parts[len(parts)-1].Value) == partBytes {
		k, ok := stored(s, name, partKey(first.Key, len(parts)))
		if !ok {
			return parts, false
		}
		parts = append(parts, k)
	}
	return parts, true
}

func sameRun(a, b *fsm.Key) bool { return a.Token == b.Token }

// placeForState is the key for the first part of the next state, and the version that it has now. Long
// runs save their state again and again, and only the last one of each run is worth keeping.
func placeForState(s *fsm.State, name string) (key string, version uint64) {
	var taken string
	for i := range stateRuns + 1 {
		key = name + "/" + strconv.Itoa(i)
		switch k, ok := s.Key(key); {
		case ok && k.Lease != name:
			taken = key
		case !ok || !k.Present:
			return key, 0
		}
	}
	first := firstParts(s, name)
	if len(first) < 2 {
		return taken, 0 // the newest state is not replaced. So this write fails, and says which lease is in the way
	}
	replaced := first[len(first)-1]
	for i, k := range first[1:] {
		if sameRun(k, first[i]) {
			replaced = k
		}
	}
	return replaced.Key, replaced.Version
}

func (x *exchange) setTerraformParameter(name, value string) bool {
	switch name {
	case "ttl":
		ttl, err := wire.ParseDuration(value)
		if x.query.ttlMS = milliseconds(ttl); err != nil || within(name, x.query.ttlMS, x.h.limits.MinTTLMS, x.h.limits.MaxTTLMS) != nil {
			return x.invalid(name, "must be a duration up to 24h, such as 90m")
		}
	case "ID":
		x.query.lock = value
	case "back":
		n, ok := wholeNumber(value)
		if !ok || n >= stateRuns {
			return x.invalid(name, "must be a whole number from 0 to "+strconv.Itoa(stateRuns-1))
		}
		x.query.back = int(n)
	}
	return true
}

// getState answers GET /tf/{name}.
func (x *exchange) getState() {
	if x.elsewhere(false) {
		return
	}
	var parts []*fsm.Key
	whole := true
	info, err := x.h.node.Read(x.r.Context(), false, func(s *fsm.State) {
		parts = nil
		if runs := slices.CompactFunc(firstParts(s, x.name), sameRun); x.query.back < len(runs) {
			parts, whole = partsOf(s, x.name, runs[x.query.back])
		}
	})
	switch {
	case err != nil:
		x.failed(err, false)
		return
	case len(parts) == 0:
		x.refuse(wire.CodeNotFound, "there is no such state")
		return
	case !whole: // and not 404, or Terraform would make everything anew
		x.refuse(wire.CodeInternal, "somebody has deleted "+partKey(parts[0].Key, len(parts))+", which is a part of the state")
		return
	}
	x.noteRead(info)
	if !x.reserve(len(parts) * partBytes) {
		return
	}
	state := make([]byte, 0, len(parts)*partBytes)
	for _, k := range parts {
		state = append(state, k.Value...)
	}
	x.w.Header()["Etag"] = []string{`"` + strconv.FormatUint(parts[0].Version, 10) + `"`}
	x.answer(http.StatusOK, contentTypeJSON, state)
}

// putState answers POST /tf/{name}.
func (x *exchange) putState() {
	if x.query.lock == "" {
		x.refuse(wire.CodeTokenRequired, "a state can only be saved under its lock: set lock_address and do without -lock=false")
		return
	}
	if !x.readBody(stateBytes) || x.elsewhere(true) {
		return
	}
	late := time.NewTimer(savingBound)
	defer late.Stop()
	select {
	case x.h.saving <- struct{}{}: // or a repetition could mix its parts with those of the first attempt
		defer func() { <-x.h.saving }()
	case <-late.C:
		x.refuse(wire.CodeOverloaded, "too many others are saving their states")
		return
	}
	var key string
	var version uint64
	h, ok := x.lastHolder(func(s *fsm.State) { key, version = placeForState(s, x.name) })
	if !ok {
		return
	}
	if !x.locked(h, x.query.lock) {
		x.h.log.Warn("a late Terraform state was refused", "name", x.name, "lock", x.query.lock, "principal", x.caller, "from", x.r.RemoteAddr)
		return
	}
	reply, ok := x.writeState(h.Token, key, version)
	if !ok {
		x.dropParts(h.Token, key)
		return
	}
	// If this fails, the lock ends when it would have ended anyway.
	_, _ = x.h.node.Renew(x.r.Context(), []*fsmpb.Renewal{{Name: x.name, Principal: x.caller, Token: h.Token}})
	done := reply.Outcome.Ops[0]
	x.ok(&wire.Put{Key: done.Key, Version: done.Version, Watermark: done.Watermark})
}

// writeState writes the parts of a state, the first one last, and answers everything but success.
// If anybody else has changed the first part meanwhile, it fails.
func (x *exchange) writeState(token uint64, key string, version uint64) (reply cluster.Reply[*fsmpb.Outcome], ok bool) {
	write := func(r *fsmpb.Request, ops ...*fsmpb.WriteOp) {
		ops[0].Key, ops[0].IfVersion = key, new(version)
		reply, ok = x.write(&fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: token, Lease: x.name}}, Ops: ops, Request: r}, false)
	}
	last := len(x.body) / partBytes
	for i := last; i > 0; i-- {
		part := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: partKey(key, i), Value: x.body[i*partBytes : min((i+1)*partBytes, len(x.body))]}
		if write(nil, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE}, part); !ok {
			return reply, false
		}
		version = 0
	}
	// Terraform repeats an upload without an Idempotency-Key. Its states have serial numbers, so the
	// same one under the same lock is a repetition.
	r := x.request(x.name, func(d *digest) {
		d.text(x.query.lock)
		d.bytes(x.body)
	})
	r.Key = hex.EncodeToString(r.Digest)
	ops := []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Value: x.body[:min(partBytes, len(x.body))], ContentType: contentTypeJSON}}
	for i := last + 1; i <= stateBytes/partBytes; i++ { // of a longer state that was here
		ops = append(ops, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: partKey(key, i)})
	}
	write(r, ops...)
	return reply, ok
}

// dropParts deletes what was written of a state for which there was no room.
func (x *exchange) dropParts(token uint64, key string) {
	if x.w.code != http.StatusTooManyRequests {
		return // it may be there
	}
	var ops []*fsmpb.WriteOp
	for i := 1; i <= stateBytes/partBytes; i++ {
		ops = append(ops, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: partKey(key, i)})
	}
	_, _ = x.h.node.Write(x.r.Context(), x.received, &fsmpb.Write{Principal: x.caller, Tokens: []*fsmpb.LeaseToken{{Token: token, Lease: x.name}}, Ops: ops})
}

// lockState answers LOCK /tf/{name}. Terraform takes nothing but 200 for success.
func (x *exchange) lockState() {
	lock, ok := x.readLock()
	if !ok {
		return
	}
	if lock.ID == "" {
		x.invalid("ID", "is required")
		return
	}
	if e := x.h.limits.checkHolder(lock.Who); e != nil {
		x.invalid("Who", e.detail)
		return
	}
	if x.elsewhere(true) {
		return
	}
	// Without an Idempotency-Key: Terraform repeats a LOCK that was refused, and that is a new try.
	reply, err := x.h.node.Acquire(x.r.Context(), x.received, &fsmpb.Acquire{
		Name: x.name, Principal: x.caller, Holder: lock.Who, TtlMs: x.query.ttlMS,
		Metadata: []*fsmpb.Pair{{Key: lockID, Value: lock.ID}, {Key: lockOperation, Value: lock.Operation}},
	})
	if err != nil {
		x.failed(err, true)
		return
	}
	x.setIndex(reply.Index)
	if reply.Outcome.Code != fsmpb.Code_CODE_LEASE_HELD {
		if x.done(reply.Outcome, 0, false) {
			x.ok(lock)
		}
		return
	}
	h, ok := x.lastHolder(nil)
	if !ok {
		return
	}
	id, held := "", &wire.TerraformLock{Who: reply.Outcome.Holder}
	if h != nil && h.Token == reply.Outcome.Token {
		id, held.Operation = metadataOf(h, lockID), metadataOf(h, lockOperation)
	}
	if id == lock.ID && h.Principal == x.caller {
		x.ok(lock) // a repetition, since the first answer was lost
		return
	}
	held.ID = cmp.Or(id, "none") + " (" + x.refusal(reply.Outcome, 0, false).Detail + ")" // Terraform shows nothing else; people copy the ID
	x.answer(http.StatusLocked, contentTypeJSON, x.h.encoder.document(nil, held))
}

// unlockState answers UNLOCK /tf/{name}. 'terraform force-unlock' sends no ID (OpenTofu's does), and
// then the lock is released whoever has it. Its holder can't save its state any more, so that does no harm.
func (x *exchange) unlockState() {
	lock, ok := x.readLock()
	if !ok || x.elsewhere(true) {
		return
	}
	h, ok := x.lastHolder(nil)
	switch {
	case !ok || h != nil && lock.ID != "" && !x.locked(h, lock.ID):
		return
	case h == nil:
		x.ok(&wire.Released{})
		return
	}
	c := &fsmpb.Release{Name: x.name, Principal: x.caller, Token: h.Token}
	x.releaseAsAdmin(c)
	reply, err := x.h.node.Release(x.r.Context(), x.received, c)
	if err != nil {
		x.failed(err, true)
		return
	}
	x.setIndex(reply.Index)
	if x.done(reply.Outcome, 0, false) {
		x.ok(&wire.Released{Released: reply.Outcome.Released})
	}
}

// readLock reads what Terraform says of a lock. Later versions may say more.
func (x *exchange) readLock() (*wire.TerraformLock, bool) {
	lock := &wire.TerraformLock{}
	if !x.readBody(x.h.limits.MetadataBytes) {
		return nil, false
	}
	switch {
	case len(x.body) == 0:
	case json.Unmarshal(x.body, lock) != nil:
		return nil, x.invalid("body", "must be the JSON document of a lock")
	case lock.ID == "":
		return nil, x.invalid("ID", "is required")
	}
	return lock, true
}

// lastHolder is whoever had the lock last, if that one can still save a state; nil: nobody. also,
// if not nil, looks at the same state of the cluster.
func (x *exchange) lastHolder(also func(*fsm.State)) (h *fsm.Holder, ok bool) {
	_, err := x.h.node.Read(x.r.Context(), false, func(s *fsm.State) {
		h = s.LastHolder(x.name)
		if also != nil {
			also(s)
		}
	})
	if err != nil {
		x.failed(err, false) // nothing has been changed
	}
	return h, err == nil
}

// locked says whether the lock with this ID is the last one, and answers 409 if not.
func (x *exchange) locked(h *fsm.Holder, id string) bool {
	if h != nil && metadataOf(h, lockID) == id {
		return true
	}
	p := &wire.Problem{Code: wire.CodeLeaseLost, Reason: wire.ReasonEnded, LastToken: new(uint64), Detail: "lock " + id + " has ended"}
	if h != nil {
		p.Reason, *p.LastToken, p.Detail = wire.ReasonSuperseded, h.Token, p.Detail+"; "+h.Holder+" has locked the state since"
	}
	x.problem(p)
	return false
}

func metadataOf(h *fsm.Holder, key string) string {
	for _, p := range h.Metadata {
		if p.Key == key {
			return p.Value
		}
	}
	return ""
}
