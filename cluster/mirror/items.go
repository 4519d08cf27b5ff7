package mirror

import (
	"cmp"
	"slices"

	"fencepost/fsm"
)

// An Item names a key, or a holder of a lease.
type Item struct {
	Name  string // of the key or the lease
	Token uint64 // the holder's token; 0 for a key
}

func (i Item) isKey() bool { return i.Token == 0 }

// isAtOrAfter reports whether a scan meets i no sooner than other. It meets all keys in the order of their names, and
// then all holders, by their lease's name and their token.
func (i Item) isAtOrAfter(other Item) bool {
	if i.isKey() != other.isKey() {
		return other.isKey()
	}
	return cmp.Or(cmp.Compare(i.Name, other.Name), cmp.Compare(i.Token, other.Token)) >= 0
}

// itemOf returns the item that an event is about, and whether the event has changed it. Deleting a key without a value
// changes nothing, and neither does removing a holder whose lease a restore had already ended.
func itemOf(e *fsm.Event) (item Item, changes bool) {
	switch e.Kind {
	case fsm.EventPut:
		return Item{Name: e.Name}, true
	case fsm.EventDeleted:
		return Item{Name: e.Name}, e.Growth.Items != 0
	case fsm.EventGranted:
		return Item{e.Name, e.Token}, true
	case fsm.EventReleased, fsm.EventExpired:
		return Item{e.Name, e.PreviousToken}, e.Growth.Items != 0
	}
	return Item{}, false
}

// A record is what the state has for an item. At most one field is set, and none if the item is gone.
type record struct {
	key    *fsm.Key
	holder *fsm.Holder
}

func (r record) size() fsm.Size {
	if r.holder != nil {
		return r.holder.Size()
	}
	return r.key.Size()
}

// find looks the item up.
func (i Item) find(contents fsm.Contents) record {
	if i.isKey() {
		if k, ok := contents.Key(i.Name); ok && k.Present {
			return record{key: k}
		}
		return record{}
	}
	if holders := holdersFrom(contents, i); len(holders) > 0 && holders[0].Token == i.Token {
		return record{holder: holders[0]}
	}
	return record{}
}

// holdersFrom returns the holders of first's lease whose tokens are at least first's.
func holdersFrom(contents fsm.Contents, first Item) []*fsm.Holder {
	l, ok := contents.Lease(first.Name)
	if !ok {
		return nil
	}
	at, _ := slices.BinarySearchFunc(l.Holders, first.Token, func(h *fsm.Holder, token uint64) int { return cmp.Compare(h.Token, token) })
	return l.Holders[at:]
}

func (p *Piece) add(item Item, r record) {
	size := cmp.Or(r.size(), fsm.Size{Items: 1, Bytes: len(item.Name)})
	switch {
	case r.key != nil:
		p.Keys = append(p.Keys, r.key)
	case r.holder != nil:
		p.Holders = append(p.Holders, r.holder)
	case item.isKey():
		p.Deleted = append(p.Deleted, item.Name)
	default:
		p.Ended = append(p.Ended, item)
	}
	p.size = p.size.Plus(size)
}
