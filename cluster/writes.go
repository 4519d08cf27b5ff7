package cluster

import (
	"context"
	"crypto/rand"
	"slices"
	"strconv"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// What an entry of several writes carries at the most. More in one entry saves little.
const (
	maxSharedOps   = 256
	maxSharedBytes = 512 << 10
)

// Write proposes a guarded write. If its request has no key, but a time until when one would be
// usable, it gets one.
func (q *requests) Write(ctx context.Context, received time.Time, c *fsmpb.Write) (Reply[*fsmpb.Outcome], error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_Write{Write: c}}
	if err := q.checkQuota(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	if err := q.mayPropose(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return q.proposeShared(ctx, received, q.writes, 0, command)
}

func wantsKey(w *fsmpb.Write) bool { return w.Request.GetKey() == "" && w.Request.GetUntilMs() != 0 }

// keyOf is the key of a write, its own or the one that it has got from its entry; "": it needs none.
func keyOf(c *fsmpb.Writes, place int) string {
	if w := c.Writes[place]; !wantsKey(w) {
		return w.Request.GetKey()
	}
	return fsm.KeyInEntry(c.Key, place, c.UntilMs)
}

// joinWrites puts no two writes of the same key into an entry, because the version of a key is
// the index of the entry.
func joinWrites(waiting []*proposal) (*fsmpb.Command, int) {
	all := &fsmpb.Writes{}
	keys, size := make(map[string]bool, min(len(waiting), maxSharedOps)), int64(0)
	for i, p := range waiting {
		w := p.command.GetWrite()
		taken := func(op *fsmpb.WriteOp) bool { return keys[op.Key] }
		if i > 0 && (len(keys)+len(w.Ops) > maxSharedOps || size+p.size > maxSharedBytes || slices.ContainsFunc(w.Ops, taken)) {
			break
		}
		for _, op := range w.Ops {
			keys[op.Key] = true
		}
		all.Writes, size = append(all.Writes, w), size+p.size
		if wantsKey(w) {
			all.UntilMs = max(all.UntilMs, w.Request.UntilMs)
		}
	}
	if all.UntilMs != 0 {
		all.Key = strconv.FormatUint(all.UntilMs, 36) + rand.Text() // the time first, as in wire.NewExpiringKey
	}
	return &fsmpb.Command{Op: &fsmpb.Command_Writes{Writes: all}}, len(all.Writes)
}
