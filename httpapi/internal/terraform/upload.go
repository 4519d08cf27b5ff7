// This file writes one Terraform state into keys. save.go calls it for each upload, once it has found the lock.
//
// A state can be larger than a value may be, so it is split into parts, with a key for each. The first
// part is the head, and the keys of one state are a slot. The head is written last, and makes the state visible.
// Before an upload writes other parts, it claims the state's name by writing a marker, nextKey. Its later writes expect
// that key's version, so they fail if another upload has begun since.
//
// A second marker, lastKey, is written with each head. If its version has changed, another upload has finished first.

package terraform

import (
	"bytes"
	"compress/gzip"
	"context"
	"slices"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

const (
	// partsInFlight is the most writes that all uploads together have in flight. Renewals have to queue behind them.
	partsInFlight = 2
	// SaveBytes is the memory that Put needs in addition to the state, for its compressor and parts.
	SaveBytes = 2 << 20
	// compressionLevel is gzip's fastest level that shrinks an encrypted state, which is Base64, by a quarter. The
	// lower levels store a block as it is if it has no repetitions.
	compressionLevel = 7
)

// An upload writes one state into a slot. Each of its writes fails if another upload or a deletion has come in
// between, even under another leader. So the parts of two states never mix.
type upload struct {
	writer
	inv  *inventory // the name's keys before the upload; inv.last and inv.next are the two markers
	slot *slot      // the slot that is being written

	head           []byte // the first part, which is written last
	parts          int    // the number of parts so far, including the head
	sum            uint32 // the checksum of those parts
	began          bool   // whether begin has tried to write nextKey
	nextKeyVersion uint64 // the version of nextKey that begin wrote; 0 until then

	expectParts []*fsmpb.WriteOp // make the last write fail if a part was deleted or changed since add wrote it
}

// newUpload chooses the slot for a state. It refuses the state if no slot is usable, or if a member could not read it.
func newUpload(w writer, inv *inventory) (*upload, error) {
	if err := w.backend.node.CheckUnderstood(fsm.SinceLargeStates); err != nil {
		return nil, err
	}
	u := &upload{writer: w, inv: inv, slot: inv.target()}
	if u.slot == nil { // every candidate has a key that another lease owns (foreign); name one of those keys
		i := slices.IndexFunc(inv.slots[:], func(sl slot) bool { return sl.foreign != "" })
		return nil, &problem.Error{
			Code: wire.CodeWrongLease, Token: w.token, Key: inv.slots[i].foreign, Detail: "keys of other leases are where the state would be stored: use another name",
		}
	}
	return u, nil
}

// save writes the state. Its head gets a header as its Content-Type, in which id identifies the request. The last
// write puts the head. It uses the idempotency key in a and the request digest d, so that a retry is applied only once.
func (u *upload) save(ctx context.Context, state []byte, id string, a service.Attempt, d service.Digest) (r service.Result[*fsmpb.Outcome], err error) {
	if err := u.addCompressed(ctx, state); err != nil {
		return r, err
	}
	contentType := header{size: len(state), parts: u.parts, sum: u.sum, upload: id}.String()
	return u.writeOnce(ctx, a, d, u.commitOps(contentType))
}

// addCompressed compresses the state step by step, and adds each part as soon as it is full.
func (u *upload) addCompressed(ctx context.Context, state []byte) error {
	// The errors are ignored, because the level is valid and writing to a buffer can't fail.
	var compressed bytes.Buffer
	z, _ := gzip.NewWriterLevel(&compressed, compressionLevel)
	for step := range slices.Chunk(state, stepBytes) {
		_, _ = z.Write(step)
		if err := u.addFullParts(ctx, &compressed); err != nil {
			return err
		}
		u.backend.yield()
	}
	_ = z.Close()
	if err := u.addFullParts(ctx, &compressed); err != nil {
		return err
	}
	return u.add(ctx, bytes.Clone(compressed.Bytes()))
}

// addFullParts takes all full parts out of the buffer, and adds them.
func (u *upload) addFullParts(ctx context.Context, compressed *bytes.Buffer) error {
	for compressed.Len() >= partBytes {
		if err := u.add(ctx, bytes.Clone(compressed.Next(partBytes))); err != nil {
			return err
		}
	}
	return nil
}

// add writes the next part. The first part, the head, is only kept in memory, for the last write.
func (u *upload) add(ctx context.Context, part []byte) error {
	number := u.parts
	u.parts, u.sum = u.parts+1, addToSum(u.sum, part)
	if number == 0 {
		u.head = part
		return nil
	}
	if u.nextKeyVersion == 0 {
		if err := u.begin(ctx); err != nil {
			return err
		}
	}
	key := partKey(u.slot.key, number)
	r, err := u.write(ctx, putOp(key, part, anyVersion()), expectOp(u.Name+nextKey, new(u.nextKeyVersion)))
	if err != nil {
		return err
	}
	u.expectParts = append(u.expectParts, expectOp(key, new(r.Value.Version)))
	return nil
}

// begin claims the name by writing nextKey. The same write empties the slot, and deletes the parts that unfinished
// uploads have left.
func (u *upload) begin(ctx context.Context) error {
	u.began = true
	// Both markers must be unchanged since the inventory. So must the slot's head: if there is one, deleteOps checks
	// its version, and otherwise it must still be missing.
	ops := []*fsmpb.WriteOp{putOp(u.Name+nextKey, []byte(u.slot.key), versionOf(u.inv.next)), expectOp(u.Name+lastKey, versionOf(u.inv.last))}
	if u.slot.head == nil {
		ops = append(ops, expectOp(u.slot.key, noValue()))
	}
	r, err := u.write(ctx, append(ops, u.inv.deleteOps(func(sl *slot) bool { return sl == u.slot || sl.head == nil })...)...)
	u.nextKeyVersion = r.Value.GetVersion()
	return err
}

// commitOps returns the operations of the last write. They put the head, which makes the state the newest, update the
// two marker keys, and delete the states that are no longer kept.
func (u *upload) commitOps(contentType string) []*fsmpb.WriteOp {
	head, next := putOp(u.slot.key, u.head, noValue()), deleteOp(u.Name+nextKey, new(u.nextKeyVersion))
	head.ContentType = contentType
	ops := []*fsmpb.WriteOp{head, next, putOp(u.Name+lastKey, []byte(u.slot.key), versionOf(u.inv.last))}
	ops = append(ops, u.expectParts...)
	if !u.began { // the state has only one part, so begin has not run: empty the slot in this write
		head.IfVersion, next.IfVersion = versionOf(u.slot.head), versionOf(u.inv.next)
		for _, k := range u.slot.parts {
			ops = append(ops, deleteOp(k.Key, anyVersion()))
		}
	}
	kept := u.inv.earlierToKeep(u.token) // the newest states of earlier runs, as far as the limits allow
	// Delete the other slots that are not kept. If begin has run, it has already emptied those without a head.
	return append(ops, u.inv.deleteOps(func(sl *slot) bool {
		return sl != u.slot && !slices.Contains(kept, sl) && (sl.head != nil || !u.began)
	})...)
}
