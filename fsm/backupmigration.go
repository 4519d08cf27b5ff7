package fsm

import (
	"github.com/cespare/xxhash/v2"
	"github.com/tidwall/btree"

	"fencepost/fsm/fsmpb"
)

// This file converts backups from before version 0.1.0 while ReadBackup reads them. In those backups, keys have no
// owner, and their names may begin or end with a space. The digest of a key, which is a hash of its record, is computed
// differently too. A backup's last record, the trailer, has the sum of those digests.

// maxRenameBytes bounds the memory that renaming takes while a backup is read.
const maxRenameBytes = 64 << 20

// A Migration describes how ReadBackup converted a backup from before 0.1.0. Its keys had no owner, so they become open
// keys. Such a backup has the same format number as a later one, and can be recognized only by the digest in its
// trailer.
type Migration struct {
	// Renamed are the keys whose names began or ended with a space, which is no longer allowed.
	Renamed []Rename
}

// A Rename records that a key was given a valid name. A space at either end becomes "_". If that name is taken, "_" is
// appended until the name is free.
type Rename struct{ From, To string }

// ownerlessDigest returns the key's digest as versions before 0.1.0 computed it: a hash of the fields listed here,
// which don't include the owner.
func (k *Key) ownerlessDigest() uint64 {
	return newHashInput().str("key", k.Key, k.ContentType).flag(k.Present).
		u64(k.Version, k.Token, k.Watermark, xxhash.Sum64(k.Value)).sum()
}

// replaceOuterSpaces replaces a space at either end of a name with "_". That keeps the length of the name, so it stays
// within the API's limit.
func replaceOuterSpaces(name string) string {
	if name != "" && name[0] == ' ' {
		name = "_" + name[1:]
	}
	if name != "" && name[len(name)-1] == ' ' {
		name = name[:len(name)-1] + "_"
	}
	return name
}

// A renamer receives keys in ascending order, renames those with invalid names, and passes all to emit in the order of
// their new names.
//
// A new name sorts after the old one: " a" becomes "_a", which belongs after "B". So the renamer holds a renamed key
// back until it receives a key that sorts after the new name.
type renamer struct {
	emit    func(*fsmpb.KeyRecord) error
	waiting btree.Map[string, *fsmpb.KeyRecord] // the keys held back, by new name; each record still has its old name
	renamed []Rename
	bytes   int // an estimate of the memory that waiting and renamed use
}

// add takes the next key in the order of the old names.
func (r *renamer) add(k *fsmpb.KeyRecord) error {
	// First emit the waiting keys whose new names sort before k.
	if err := r.flushWhile(func(name string) bool { return name < k.Key }); err != nil {
		return err
	}
	if name := replaceOuterSpaces(k.Key); name != k.Key {
		// Count the old and the new name, each with a fixed overhead, and the key's content.
		r.bytes += 2*(len(name)+keyOverheadBytes) + len(k.ContentType) + len(k.Value)
		return r.hold(name, k)
	}
	// If a renamed key was going to get k's name, k keeps the name, and the renamed key gets a longer one.
	if displaced, ok := r.waiting.Delete(k.Key); ok {
		if err := r.hold(k.Key+"_", displaced); err != nil {
			return err
		}
	}
	return r.emit(k)
}

// hold adds k to the waiting keys under a new name, to which it appends "_" until no other waiting key has it.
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
		r.bytes -= len(k.ContentType) + len(k.Value) // the names stay in memory, in r.renamed
		k.Key = name
		if err := r.emit(k); err != nil {
			return err
		}
	}
	return nil
}
