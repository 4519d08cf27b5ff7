package fsm

import (
	"github.com/cespare/xxhash/v2"
	"github.com/tidwall/btree"

	"fencepost/fsm/fsmpb"
)

// maxRenameBytes bounds the memory that renaming takes while a backup is read.
const maxRenameBytes = 64 << 20

// A Migration says how ReadBackup converted a backup from before 0.1.0. Its keys had no
// owner, so they are open keys. Its header has the same format number as a later backup's: only
// the digest in its trailer tells them apart.
type Migration struct {
	// Renamed are the keys whose names began or ended with a space, which is no longer allowed.
	Renamed []Rename
}

// A Rename gives a key a valid name. A space at either end becomes "_". If that name is
// taken, "_" is appended until it is free.
type Rename struct{ From, To string }

// ownerlessDigest is Key.digest as it was before keys had owners.
func (k *Key) ownerlessDigest() uint64 {
	return hashing().str("key", k.Key, k.ContentType).flag(k.Present).
		u64(k.Version, k.Token, k.Watermark, xxhash.Sum64(k.Value)).sum()
}

// replaceOuterSpaces keeps the length of the name, so that it stays within the API's limit.
func replaceOuterSpaces(name string) string {
	if name != "" && name[0] == ' ' {
		name = "_" + name[1:]
	}
	if name != "" && name[len(name)-1] == ' ' {
		name = name[:len(name)-1] + "_"
	}
	return name
}

// A renamer passes keys on in ascending order, under valid names. A new name sorts after the old
// one, so a renamed key waits until the input has passed its new place.
type renamer struct {
	emit    func(*fsmpb.KeyRecord) error
	waiting btree.Map[string, *fsmpb.KeyRecord] // by new name; the record still has the old one
	renamed []Rename
	bytes   int // in waiting and renamed
}

// add takes the next key in the order of the old names.
func (r *renamer) add(k *fsmpb.KeyRecord) error {
	if err := r.flushWhile(func(name string) bool { return name < k.Key }); err != nil {
		return err
	}
	if name := replaceOuterSpaces(k.Key); name != k.Key {
		r.bytes += 2*(len(name)+keyOverheadBytes) + len(k.ContentType) + len(k.Value)
		return r.hold(name, k)
	}
	if displaced, ok := r.waiting.Delete(k.Key); ok {
		if err := r.hold(k.Key+"_", displaced); err != nil {
			return err
		}
	}
	return r.emit(k)
}

func (r *renamer) hold(name string, k *fsmpb.KeyRecord) error {
	for _, taken := r.waiting.Get(name); taken; _, taken = r.waiting.Get(name) {
		name += "_"
	}
	if r.bytes > maxRenameBytes || len(name) > MaxNameBytes {
		return badSnapshot("keys that begin or end with a space, such as %q, are too large to rename (the limit is %d MiB): "+
			"rename them with the version that saved the backup, and save another", k.Key, maxRenameBytes>>20)
	}
	r.waiting.Set(name, k)
	return nil
}

// flushWhile renames and emits the waiting keys in order, for as long as canEmit returns true for their new names.
func (r *renamer) flushWhile(canEmit func(name string) bool) error {
	for name, k, ok := r.waiting.Min(); ok && canEmit(name); name, k, ok = r.waiting.Min() {
		r.waiting.Delete(name)
		r.renamed = append(r.renamed, Rename{From: k.Key, To: name})
		r.bytes -= len(k.ContentType) + len(k.Value)
		k.Key = name
		if err := r.emit(k); err != nil {
			return err
		}
	}
	return nil
}
