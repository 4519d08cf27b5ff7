package replay

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
)

// LiveOwner is the check that a holder doesn't lose its lease's keys.
const LiveOwner = "P16 a live owner keeps its keys"

// A holding is a token, with the index of its last renewal.
type holding struct{ token, renewed uint64 }

// ownership is what the answers say about tokens and keys.
type ownership struct {
	leaseOf  map[uint64]string              // by token
	renewed  map[uint64]uint64              // by token: the index of its last renewal
	renewers map[string][]uint64            // by lease: its tokens that were renewed
	reads    map[string]map[string][]*asked // by key and the owner that they found, in the order of their indexes
	moved    map[string]bool                // keys that somebody has tried to move
}

// judgeLiveOwners is P16 by the answers alone. It uses neither the log nor the model, and knows nothing
// of deletions, watermarks or the floor: if a read shows a key as a lease's while a token holds that
// lease, no other lease writes the key for as long as that token is live.
func judgeLiveOwners(all []*asked) *check.Verdict {
	v := &check.Verdict{Name: LiveOwner}
	o := &ownership{leaseOf: map[uint64]string{}, renewed: map[uint64]uint64{}, renewers: map[string][]uint64{}, reads: map[string]map[string][]*asked{}, moved: map[string]bool{}}
	for _, a := range slices.SortedFunc(slices.Values(all), func(a, b *asked) int { return cmp.Compare(a.Index, b.Index) }) {
		o.note(a)
	}
	attempts := 0
	for _, a := range all {
		if a.call != callPut || !a.decided() || o.moved[a.name] {
			continue
		}
		var put wire.Put
		accepted := a.Status == http.StatusOK && json.Unmarshal(a.Answer, &put) == nil
		index := a.Index
		if accepted {
			index = put.Version // that of a retry's answer is later
		}
		token, _ := strconv.ParseUint(a.Header[wire.HeaderFencingToken], 10, 64) // 0 is no lease's
		read, owner := o.otherOwner(a.name, o.leaseOf[token], index)
		if read == nil {
			continue
		}
		attempts++
		if accepted {
			v.Find("%v: lease %s writes it, although %v shows it as a key of %s, whose token %d is still live at index %d",
				a, o.leaseOf[token], read, o.leaseOf[owner.token], owner.token, owner.renewed)
		}
	}
	v.Note = fmt.Sprintf("%d puts by other leases", attempts)
	return v
}

func (o *ownership) note(a *asked) {
	var txn wire.TxnRequest
	if a.call == callTxn && json.Unmarshal(a.Body, &txn) == nil {
		for _, op := range txn.Ops {
			o.moved[op.Key] = o.moved[op.Key] || op.Op == wire.OpMove
		}
	}
	if a.Status != http.StatusOK {
		return
	}
	switch a.call {
	case callAcquire:
		for token := range a.promises() {
			o.leaseOf[token] = a.name
		}
	case callRenew:
		for token := range a.promises() {
			if o.renewed[token] == 0 {
				o.renewers[a.name] = append(o.renewers[a.name], token)
			}
			o.leaseOf[token] = a.name
			o.renewed[token] = max(o.renewed[token], a.Index)
		}
	case callGetKey:
		owner := a.Told[wire.HeaderFencingLease]
		if owner == "" {
			return
		}
		if o.reads[a.name] == nil {
			o.reads[a.name] = map[string][]*asked{}
		}
		o.reads[a.name][owner] = append(o.reads[a.name][owner], a)
	}
}

// otherOwner finds a read before the index that shows the key as another lease's than the writer's, and a
// token of that lease that is live from the read until after the index.
func (o *ownership) otherOwner(key, writer string, index uint64) (*asked, holding) {
	if writer == "" {
		return nil, holding{}
	}
	for owner, reads := range o.reads[key] {
		before, _ := slices.BinarySearchFunc(reads, index, func(a *asked, index uint64) int { return cmp.Compare(a.Index, index) })
		if owner == writer || before == 0 {
			continue
		}
		read := reads[before-1]
		for _, token := range o.renewers[owner] {
			if token <= read.Index && index < o.renewed[token] {
				return read, holding{token, o.renewed[token]}
			}
		}
	}
	return nil, holding{}
}
