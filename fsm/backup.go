package fsm

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"io"

	"fencepost/fsm/fsmpb"
)

// This file writes and reads backups. A backup has only the keys, including tombstones. It has no leases, because a
// restore brings none back.
//
// A backup is a magic string, a series of records, and a SHA-256 checksum of all those bytes. A frameWriter writes that
// container, and a frameReader reads it (frames.go). The first record is a BackupHeader, and the keys follow in
// ascending order. The last record is a trailer, which has the number of records before it and the sum of the keys'
// digests. A key's digest is a hash of its record.
//
// Backups from before version 0.1.0 differ in three ways: keys have no owner, their digests are computed without one,
// and their names may begin or end with a space. ReadBackup converts such a backup as it reads.

const (
	backupMagic = "FENCEPOST BACKUP\n"
	// BackupVersion is the backup format that this code writes, and the newest that it can read.
	BackupVersion = 1
)

// BackupOverheadBytes is an upper bound for the size of a backup without its keys. Each key adds no more bytes than the
// data quota counts for it.
const BackupOverheadBytes = 64 << 10

// A Backup summarizes a backup that ReadBackup has read and verified.
type Backup struct {
	Header *fsmpb.BackupHeader
	// LiveKeys is the number of keys that have a value, which is what users are shown. Header.Keys also counts
	// tombstones.
	LiveKeys uint64
	// Checksum is the sum of the keys' digests, and not the SHA-256 checksum of the file. The RestoreCommit command
	// that completes a restore must carry it.
	Checksum uint64
	// NewestToken is the greatest watermark of any key.
	NewestToken uint64
	Bytes       int64 // the size of the whole backup
	// Migration is nil unless the backup has keys from before 0.1.0. The other fields
	// describe the keys after their conversion.
	Migration *Migration
}

// WriteBackup writes a backup of the snapshot's keys, and returns the number of bytes written. It writes key by key, so
// it needs no second copy of the state in memory. Like WriteTo, it may be called from any goroutine, but by only one at
// a time.
//
// clusterID and the wall-clock time takenUnixMS go into the header. The caller passes the id because the state knows it
// only once a member has been registered.
func (p *Snapshot) WriteBackup(w io.Writer, clusterID string, takenUnixMS int64) (int64, error) {
	buffered := bufio.NewWriterSize(w, 256<<10)
	out := &frameWriter{w: buffered, sum: sha256.New()}
	out.writeRaw([]byte(backupMagic))
	s := p.s // the state as it was when the snapshot was taken
	out.writeRecord(backupField, &fsmpb.BackupHeader{
		Version: BackupVersion, ClusterId: clusterID, Index: s.index, TakenUnixMs: takenUnixMS,
		Keys: uint64(s.keys.Len()), DataBytes: s.dataBytes,
	})
	out.writeKeys(keyField, s.keys, (*Key).toProto)
	// s.keySum is the sum of the keys' digests.
	out.writeRecord(trailerField, &fsmpb.Trailer{Records: out.records, Digest: s.keySum})
	if err := out.finish(buffered); err != nil {
		return out.n, fmt.Errorf("write backup: %w", err)
	}
	return out.n, nil
}

// ReadBackup reads and verifies a whole backup. If visit is not nil, it is called with each key in ascending order, and
// may keep the record. If visit returns an error, ReadBackup stops and returns that error, wrapped.
//
// The checksum comes last, so the keys that visit has received can be trusted only if ReadBackup returns no error. An
// error that wraps ErrBadSnapshot means that the backup itself is at fault.
func ReadBackup(r io.Reader, visit func(*fsmpb.KeyRecord) error) (*Backup, error) {
	in := &frameReader{r: bufio.NewReaderSize(r, 256<<10), sum: sha256.New()}
	b, err := in.readBackup(visit)
	if err != nil {
		return nil, fmt.Errorf("read backup: %w", err)
	}
	return b, nil
}

// readBackup does the work of ReadBackup.
func (r *frameReader) readBackup(visit func(*fsmpb.KeyRecord) error) (*Backup, error) {
	b, err := r.readBackupHeader()
	if err != nil {
		return nil, err
	}
	var dataBytes uint64
	// Every key passes through the renamer: out.add takes a key, and emit receives it. The renamer changes only names
	// from before 0.1.0 that begin or end with a space. It holds such a key back until its new name is next in order.
	out := &renamer{emit: func(k *fsmpb.KeyRecord) error {
		key := keyFromProto(k)
		dataBytes += key.bytes()
		b.Checksum += key.digest()
		b.NewestToken = max(b.NewestToken, k.Watermark)
		if k.Present {
			b.LiveKeys++
		}
		if visit == nil {
			return nil
		}
		return visit(k)
	}}
	digest, ownerless, err := r.readBackupKeys(b.Header, out.add)
	if err != nil {
		return nil, err
	}
	// Emit all keys that the renamer still holds back.
	if err := out.flushWhile(func(string) bool { return true }); err != nil {
		return nil, err
	}
	// If the trailer's digest differs from the one computed here, or keys were renamed, the backup must be from before
	// 0.1.0 (ownerless). Any other such backup is damaged.
	if digest != b.Checksum || len(out.renamed) > 0 {
		if !ownerless {
			return nil, badSnapshot("it is not complete")
		}
		b.Migration, b.Header.DataBytes = &Migration{Renamed: out.renamed}, dataBytes
	}
	if rec, err := r.readRecord(); err != nil {
		return nil, err
	} else if rec != nil {
		return nil, badSnapshot("records follow the trailer")
	}
	if err := r.verifyChecksum(); err != nil {
		return nil, err
	}
	b.Bytes = r.bytes
	return b, nil
}

// readBackupKeys reads and validates the keys, passes each to visit, and then reads the trailer. It returns the
// trailer's digest. ownerless reports whether the backup is from before 0.1.0: no key has an owner, and the digest was
// computed as those versions did.
func (r *frameReader) readBackupKeys(h *fsmpb.BackupHeader, visit func(*fsmpb.KeyRecord) error) (digest uint64, ownerless bool, err error) {
	var previousKey string
	var keyCount, dataBytes uint64
	var ownerlessSum uint64 // the sum of the digests, computed as before 0.1.0
	ownerless = true
	for {
		rec, err := r.readRecord()
		if err != nil {
			return 0, false, err
		}
		if t := rec.GetTrailer(); t != nil {
			// The counts in the trailer and the header must match what was read. The trailer also counts the header.
			if t.Records != keyCount+1 || h.Keys != keyCount || h.DataBytes != dataBytes {
				return 0, false, badSnapshot("it is not complete")
			}
			return t.Digest, ownerless && t.Digest == ownerlessSum, nil
		}
		k := rec.GetKey()
		if k == nil {
			return 0, false, badSnapshot("its end is missing, or it has a record that is no key")
		}
		key, name := keyFromProto(k), k.Key
		// As long as no key has had an owner, the backup may be from before 0.1.0. So add up the old kind of digest,
		// and validate the name that the key will have once its outer spaces are replaced.
		ownerless = ownerless && k.Lease == ""
		if ownerless {
			ownerlessSum += key.ownerlessDigest()
			name = replaceOuterSpaces(name)
		}
		if problem := backupKeyProblem(k, name, previousKey, h.Index); problem != "" {
			return 0, false, badSnapshot("it has %s", problem)
		}
		previousKey = k.Key
		keyCount++
		dataBytes += key.bytes()
		if err := visit(k); err != nil {
			return 0, false, err
		}
	}
}

// readBackupHeader reads the beginning of a backup, and returns a Backup in which only Header is set.
func (r *frameReader) readBackupHeader() (*Backup, error) {
	if err := r.readMagic(backupMagic); err != nil {
		return nil, err
	}
	rec, err := r.readRecord()
	if err != nil {
		return nil, err
	}
	h := rec.GetBackup()
	switch {
	case h == nil:
		return nil, badSnapshot("its header is missing")
	case h.Version != BackupVersion:
		return nil, badSnapshot("format %d is unknown to this version of fencepost, which reads format %d", h.Version, BackupVersion)
	// No real cluster has an index above MaxToken, or an empty id.
	case h.Index > MaxToken || h.ClusterId == "":
		return nil, badSnapshot("its header is of no cluster")
	}
	return &Backup{Header: h}, nil
}
