// This file writes one Terraform state into keys. save.go calls it for each upload, once it has found the lock.
//
// A state can be larger than a value may be, so it is split into parts, with a key for each. The first
// part is the head, and the keys of one state are a slot. The head is written last, and makes the state visible.
// Before an upload writes other parts, it claims the state's name by writing a marker, nextKey. Its later writes expect
// that key's version, so they fail if another upload has begun since.
//
// format.go defines the keys, and inventory.go the inventory: the keys under that name before the upload.

package terraform

import (
	"bytes"
	"compress/gzip"
	"context"
	"slices"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

const (
	// partsInFlight is how many writes all uploads together have at Raft. Renewals queue behind them.
	partsInFlight = 2
	// SaveBytes is the memory that Put needs beside the state, for its compressor and parts.
	SaveBytes = 2 << 20
)

// An upload writes one state into a slot. Each write fails if another upload or a deletion has come
// between, even at another leader. So the parts of two states never mix.
type upload struct {
	writer
	have     *inventory // before it
	slot     *slot
	compress bool

	head  []byte
	parts int    // so far, with the head
	sum   uint32 // of them
	began bool   // it has tried to write nextKey
	claim uint64 // the version of nextKey that it wrote; 0: none
}

func newUpload(w writer, have *inventory, size int) (*upload, error) {
	u := &upload{writer: w, have: have, slot: have.target(), compress: w.backend.compresses()}
	switch {
	case !u.compress && size > PlainStateBytes:
		w.backend.log.Warn("a Terraform state is too large until all members are upgraded", "name", w.Name, "bytes", size, "limit", PlainStateBytes)
		p := problem.TooLarge("body", int64(size), PlainStateBytes)
		p.Detail += ", because older members can't read more: upgrade all members first"
		return nil, p
	case u.slot == nil:
		i := slices.IndexFunc(have.slots[:], func(t slot) bool { return t.foreign != "" })
		return nil, &problem.Error{
			Code: wire.CodeWrongLease, Token: w.token, Key: have.slots[i].foreign, Detail: "keys of other leases are where the state would be stored: use another name",
		}
	}
	return u, nil
}

// save writes the state. Its last write, which puts the head, is remembered under the attempt's key.
func (u *upload) save(ctx context.Context, state []byte, id string, a service.Attempt, d service.Digest) (r service.Result[*fsmpb.Outcome], err error) {
	contentType := plainType
	if u.compress {
		err = u.addCompressed(ctx, state)
		contentType = header{size: len(state), parts: u.parts, sum: u.sum, upload: id}.String()
	} else {
		err = u.addPlain(ctx, state)
	}
	if err != nil {
		return r, err
	}
	return u.writeOnce(ctx, a, d, u.commit(contentType))
}

func (u *upload) addPlain(ctx context.Context, state []byte) error {
	for at := 0; at <= len(state); at += plainPartBytes {
		if err := u.add(ctx, state[at:min(at+plainPartBytes, len(state))]); err != nil {
			return err
		}
	}
	return nil
}

func (u *upload) addCompressed(ctx context.Context, state []byte) error {
	// Neither a buffer nor this level causes errors. Higher levels take several times as long, and gain
	// nothing on encrypted states.
	var ready bytes.Buffer
	z, _ := gzip.NewWriterLevel(&ready, gzip.BestSpeed)
	for step := range slices.Chunk(state, stepBytes) {
		_, _ = z.Write(step)
		if err := u.addFullParts(ctx, &ready); err != nil {
			return err
		}
		u.backend.yield()
	}
	_ = z.Close()
	if err := u.addFullParts(ctx, &ready); err != nil {
		return err
	}
	return u.add(ctx, bytes.Clone(ready.Bytes()))
}

func (u *upload) addFullParts(ctx context.Context, ready *bytes.Buffer) error {
	for ready.Len() >= partBytes {
		if err := u.add(ctx, bytes.Clone(ready.Next(partBytes))); err != nil {
			return err
		}
	}
	return nil
}

// add writes the next part. The head is kept for the end.
func (u *upload) add(ctx context.Context, part []byte) error {
	number := u.parts
	u.parts, u.sum = u.parts+1, addToSum(u.sum, part)
	if number == 0 {
		u.head = part
		return nil
	}
	if u.claim == 0 {
		if err := u.begin(ctx); err != nil {
			return err
		}
	}
	ops := []*fsmpb.WriteOp{put(partKey(u.slot.key, number), part, nil), expect(u.Name+nextKey, new(u.claim))}
	if !u.compress { // an older leader ignores nextKey
		ops = append(ops, expect(u.slot.key, new(uint64)))
	}
	_, err := u.write(ctx, ops...)
	return err
}

// begin takes over nextKey, empties the slot, and drops what unfinished uploads have left.
func (u *upload) begin(ctx context.Context) error {
	u.began = true
	ops := []*fsmpb.WriteOp{put(u.Name+nextKey, []byte(u.slot.key), versionOf(u.have.next)), expect(u.Name+lastKey, versionOf(u.have.last))}
	if u.slot.head == nil {
		ops = append(ops, expect(u.slot.key, new(uint64)))
	}
	r, err := u.write(ctx, append(ops, u.have.clear(func(t *slot) bool { return t == u.slot || t.head == nil })...)...)
	u.claim = r.Value.GetVersion()
	return err
}

// commit is the write that makes the state the newest, and drops those that are no longer kept.
func (u *upload) commit(contentType string) []*fsmpb.WriteOp {
	head, next := put(u.slot.key, u.head, new(uint64)), remove(u.Name+nextKey, new(u.claim))
	head.ContentType = contentType
	ops := []*fsmpb.WriteOp{head, next, put(u.Name+lastKey, []byte(u.slot.key), versionOf(u.have.last))}
	if !u.began { // so it does the work of begin, too
		head.IfVersion, next.IfVersion = versionOf(u.slot.head), versionOf(u.have.next)
		for _, k := range u.slot.parts {
			ops = append(ops, remove(k.Key, nil))
		}
	}
	kept := u.have.earlier(u.token)
	return append(ops, u.have.clear(func(t *slot) bool {
		return t != u.slot && !slices.Contains(kept, t) && (t.head != nil || !u.began)
	})...)
}
