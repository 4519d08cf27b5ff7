package fsm

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"io"

	"fencepost/fsm/fsmpb"
)

// A backup is framed and checksummed as a snapshot is, and has the guarded keys
// alone: the first record is a BackupHeader, keys follow in ascending order, and the trailer has the
// sum of their digests. Leases are not in it: a restore brings none back.
const (
	backupMagic = "FENCEPOST BACKUP\n"
	// BackupVersion is the newest format of backups that this code can read, and
	// the one that it writes.
	BackupVersion = 1
)

// BackupOverheadBytes is more than what a backup has beside its keys. A key takes
// no more in it than the data quota counts for it.
const BackupOverheadBytes = 64 << 10

// A Backup is what ReadBackup found.
type Backup struct {
	Header *fsmpb.BackupHeader
	// Checksum is what a RestoreCommit must carry: the sum of the keys' digests.
	Checksum uint64
	// NewestToken is the greatest watermark of all.
	NewestToken uint64
	Bytes       int64 // of the whole backup
	// Migration is nil unless the backup has keys from before 0.1.0. The other fields
	// describe the keys after their conversion.
	Migration *Migration
}

// WriteBackup writes a backup of the snapshot's keys, of the cluster with that id
// (the state knows it only once a member is registered), taken at that wall clock time. It may be called as WriteTo may. The state is never held twice.
func (p *Snapshot) WriteBackup(w io.Writer, clusterID string, takenUnixMS int64) (int64, error) {
	buffered := bufio.NewWriterSize(w, 256<<10)
	out := &frameWriter{w: buffered, sum: sha256.New()}
	out.raw([]byte(backupMagic))
	s := p.s
	out.record(backupField, &fsmpb.BackupHeader{
		Version: BackupVersion, ClusterId: clusterID, Index: s.index, TakenUnixMs: takenUnixMS,
		Keys: uint64(s.keys.Len()), DataBytes: s.dataBytes,
	})
	out.keys(keyField, s.keys, (*Key).record)
	out.record(trailerField, &fsmpb.Trailer{Records: out.records, Digest: s.keySum})
	if err := out.end(buffered); err != nil {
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
	b, err := in.backup(visit)
	if err != nil {
		return nil, fmt.Errorf("read backup: %w", err)
	}
	return b, nil
}

// backup does the work of ReadBackup.
func (r *frameReader) backup(visit func(*fsmpb.KeyRecord) error) (*Backup, error) {
	b, err := r.backupHeader()
	if err != nil {
		return nil, err
	}
	var dataBytes uint64
	out := &renamer{emit: func(k *fsmpb.KeyRecord) error {
		key := keyOf(k) // converts the protobuf message to a Key
		dataBytes += key.bytes()
		b.Checksum += key.digest()
		b.NewestToken = max(b.NewestToken, k.Watermark)
		if visit == nil {
			return nil
		}
		return visit(k)
	}}
	digest, ownerless, err := r.backupKeys(b.Header, out.add)
	if err != nil {
		return nil, err
	}
	if err := out.flushWhile(func(string) bool { return true }); err != nil {
		return nil, err
	}
	if digest != b.Checksum || len(out.renamed) > 0 {
		if !ownerless {
			return nil, badSnapshot("it is not complete")
		}
		b.Migration, b.Header.DataBytes = &Migration{Renamed: out.renamed}, dataBytes
	}
	if rec, err := r.record(); err != nil {
		return nil, err
	} else if rec != nil {
		return nil, badSnapshot("records follow the trailer")
	}
	if err := r.end(); err != nil {
		return nil, err
	}
	b.Bytes = r.bytes
	return b, nil
}

// backupKeys reads and validates the keys, passes each to visit, and then reads the trailer. It returns the trailer's
// digest. ownerless reports whether the backup is from before 0.1.0: no key has an owner, and the digest was computed
// as those versions did.
func (r *frameReader) backupKeys(h *fsmpb.BackupHeader, visit func(*fsmpb.KeyRecord) error) (digest uint64, ownerless bool, err error) {
	var last string
	var keys, bytes, ownerlessSum uint64
	ownerless = true
	for {
		rec, err := r.record()
		if err != nil {
			return 0, false, err
		}
		if t := rec.GetTrailer(); t != nil {
			if t.Records != keys+1 || h.Keys != keys || h.DataBytes != bytes {
				return 0, false, badSnapshot("it is not complete")
			}
			return t.Digest, ownerless && t.Digest == ownerlessSum, nil
		}
		k := rec.GetKey()
		if k == nil {
			return 0, false, badSnapshot("its end is missing, or it has a record that is no key")
		}
		key, name := keyOf(k), k.Key
		if ownerless = ownerless && k.Lease == ""; ownerless {
			ownerlessSum += key.ownerlessDigest()
			name = replaceOuterSpaces(name)
		}
		if problem := badBackupKey(k, name, last, h.Index); problem != "" {
			return 0, false, badSnapshot("it has %s", problem)
		}
		last, keys, bytes = k.Key, keys+1, bytes+key.bytes()
		if err := visit(k); err != nil {
			return 0, false, err
		}
	}
}

func (r *frameReader) backupHeader() (*Backup, error) {
	if err := r.magic(backupMagic); err != nil {
		return nil, err
	}
	rec, err := r.record()
	if err != nil {
		return nil, err
	}
	h := rec.GetBackup()
	switch {
	case h == nil:
		return nil, badSnapshot("its header is missing")
	case h.Version != BackupVersion:
		return nil, badSnapshot("format %d is unknown to this version of fencepost, which reads format %d", h.Version, BackupVersion)
	case h.Index > MaxToken || h.ClusterId == "":
		return nil, badSnapshot("its header is of no cluster")
	}
	return &Backup{Header: h}, nil
}
