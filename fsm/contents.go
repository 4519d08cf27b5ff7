package fsm

// The state's contents are what a mirror copies: the keys that have a value, and the holders of leases.

// Contents reads the contents of a State. Its methods are those of State.
type Contents interface {
	Index() uint64
	Key(key string) (*Key, bool)
	KeysAndTombstones(prefix, after string, limit int) (page []*Key, more bool)
	Lease(name string) (*Lease, bool)
	Leases(prefix, after string, limit int) (page []*Lease, more bool)
}

// KeysAndTombstones is like Keys, but also returns the records of keys without a value. So its time depends only on
// limit, however many keys were deleted.
func (s *State) KeysAndTombstones(prefix, after string, limit int) (page []*Key, more bool) {
	return scan(s.keys, prefix, after, limit, func(*Key) bool { return true })
}

// CopyContents returns a copy of the contents that never changes, and that several goroutines may read at once. It
// takes constant time, because the trees are copied on write. Like Apply, it must not run concurrently with readers.
func (s *State) CopyContents() Contents {
	return &State{
		leases: s.leases.Copy(readLease), keys: s.keys.Copy(readKey),
		index: s.index, clockMS: s.clockMS, restoreFloor: s.restoreFloor,
	}
}

// A Size measures contents, or a change of them.
type Size struct {
	Items int // keys and holders
	Bytes int // of their names, values, content types, labels and metadata
}

// Plus returns the sum of two sizes.
func (a Size) Plus(b Size) Size { return Size{a.Items + b.Items, a.Bytes + b.Bytes} }

// Exceeds reports whether a has more items or more bytes than limit.
func (a Size) Exceeds(limit Size) bool { return a.Items > limit.Items || a.Bytes > limit.Bytes }

func (a Size) negated() Size { return Size{-a.Items, -a.Bytes} }

// Size returns how much the key adds to the contents. That is nothing if k is nil or a tombstone.
func (k *Key) Size() Size {
	if k == nil || !k.Present {
		return Size{}
	}
	return Size{1, len(k.Key) + len(k.Value) + len(k.ContentType)}
}

// Size returns how much the holder adds to the contents.
func (h *Holder) Size() Size {
	size := Size{1, len(h.Lease) + len(h.Holder)}
	for _, pair := range h.Metadata {
		size.Bytes += len(pair.Key) + len(pair.Value)
	}
	return size
}
