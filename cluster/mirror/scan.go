package mirror

import (
	"math"

	"fencepost/fsm"
)

// pageItems is how many keys or leases a scan takes from the state at a time.
const pageItems = 64

// maxPages limits one call of scan. The state keeps deleted keys and ended leases for a while, and those have no items.
const maxPages = 16

// scan calls visit for the items of the prefix that come after m.scanned, and advances m.scanned. It reports whether
// it has reached the end. It stops sooner after visit has returned false, or after many records without items.
func (m *Mirror) scan(contents fsm.Contents, visit func(Item, record) (more bool)) (done bool) {
	if m.options.Keys && m.scanned.isKey() && !m.scanKeys(contents, visit) {
		return false
	}
	return !m.options.Leases || m.scanHolders(contents, visit)
}

func (m *Mirror) scanKeys(contents fsm.Contents, visit func(Item, record) bool) (done bool) {
	for range maxPages {
		keys, more := contents.KeysAndTombstones(m.options.Prefix, m.scanned.Name, pageItems)
		for _, k := range keys {
			m.scanned = Item{Name: k.Key}
			if k.Present && !m.hidden(k.Key) && !visit(m.scanned, record{key: k}) {
				return false
			}
		}
		if !more {
			return true
		}
	}
	return false
}

func (m *Mirror) scanHolders(contents fsm.Contents, visit func(Item, record) bool) (done bool) {
	const afterAllTokens = math.MaxUint64
	// visitLease visits holders of the lease, and leaves m.scanned behind the lease unless it has to stop.
	visitLease := func(name string, holders []*fsm.Holder) bool {
		for _, h := range holders {
			m.scanned = Item{name, h.Token}
			if !visit(m.scanned, record{holder: h}) {
				return false
			}
		}
		m.scanned = Item{name, afterAllTokens}
		return true
	}
	switch last := m.scanned; {
	case last.isKey():
		m.scanned = Item{"", afterAllTokens} // behind all keys, and before all leases
	case last.Token != afterAllTokens:
		if !visitLease(last.Name, holdersFrom(contents, Item{last.Name, last.Token + 1})) {
			return false
		}
	}
	for range maxPages {
		leases, more := contents.Leases(m.options.Prefix, m.scanned.Name, pageItems)
		for _, l := range leases {
			if !visitLease(l.Name, l.Holders) {
				return false
			}
		}
		if !more {
			return true
		}
	}
	return false
}
