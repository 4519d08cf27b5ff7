package fsm

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"fencepost/fsm/fsmpb"
)

// This file writes the whole state as a Raft snapshot, and builds a state from one. A frameWriter writes the records
// with their lengths and the checksum, and a frameReader reads them (frames.go).

// A Raft snapshot consists of a magic string, frames, and a checksum:
//
//	"FENCEPOST\n"
//	frame*                 uvarint length, then an fsmpb.Record
//	uvarint 0, SHA-256     of everything before the checksum
//
// The first record is the header. The last is the trailer, which has the state digest, so that a reader can verify that
// it has rebuilt the state that was written. Both sides work record by record, so neither needs a second copy of the
// state in memory.
const (
	snapshotMagic   = "FENCEPOST\n"
	snapshotVersion = 1
)

// ErrBadSnapshot is wrapped by every error that the content of a Raft snapshot or backup causes, as opposed to a
// failure to read it.
var ErrBadSnapshot = errors.New("damaged or foreign snapshot")

// A Snapshot is a copy-on-write view of the state at one index. A Raft snapshot or a backup can be written from it
// while the state applies further entries.
type Snapshot struct{ s *State }

// Snapshot returns a view of the current state. It takes constant time, because the trees are copied on write. Like
// Apply, it must not run concurrently with readers.
func (s *State) Snapshot() *Snapshot {
	c := *s
	// Leases and keys are stored packed, and a copied table unpacks them with the function passed here. These functions
	// reuse one piece of memory, so a lease or key from the view is valid only until the next one is read.
	c.leases, c.keys = s.leases.Copy(new(leaseParts).read), s.keys.Copy(new(Key).read)
	c.waiters, c.requests, c.nodes = s.waiters.Copy(), s.requests.Copy(), s.nodes.Copy()
	// Drop the indexes and the working memory. A snapshot does not store them, and the state will go on changing them.
	c.leaseByToken, c.deadlines, c.expiries, c.leaseRemovals, c.requestRemovals, c.tombstones = tokens{}, deadlines{}, nil, nil, nil, nil
	c.leaseByTicket, c.queues, c.readyHeads, c.uses, c.events, c.headsToCheck = nil, nil, nil, nil, nil, nil
	c.staging = s.staging.copy()
	return &Snapshot{&c}
}

// Index returns the public index of the last entry that the snapshot includes.
func (p *Snapshot) Index() uint64 { return p.s.index }

// WriteTo writes a Raft snapshot. It may be called from any goroutine, but by only one at a time.
func (p *Snapshot) WriteTo(w io.Writer) (int64, error) {
	buffered := bufio.NewWriterSize(w, 256<<10)
	out := &frameWriter{w: buffered, sum: sha256.New()}
	out.writeRaw([]byte(snapshotMagic))
	s := p.s
	// After an error, writeRecord returns false, which stops a Scan. out.finish then reports the error.
	out.writeRecord(headerField, s.header())
	s.nodes.Scan(func(_ string, n *fsmpb.Node) bool {
		return out.writeRecord(nodeField, n)
	})
	var lease fsmpb.LeaseRecord // reused, because millions of new messages would keep the garbage collector busy
	var holder fsmpb.HolderRecord
	s.leases.Scan(func(_ string, l *Lease) bool {
		ok := out.writeRecord(leaseField, l.toProto(&lease))
		for _, h := range l.Holders {
			ok = ok && out.writeRecord(holderField, h.toProto(&holder))
		}
		return ok
	})
	s.waiters.Scan(func(w *Waiter) bool {
		return out.writeRecord(waiterField, w.toProto())
	})
	out.writeKeys(keyField, s.keys, (*Key).toSnapshotProto)
	s.requests.Scan(func(_ shortKey, r packedRequest) bool {
		// Remembered requests are stored as protobuf already, so they are written without decoding them. out.message is
		// a reused buffer.
		out.message = r.appendEncoded(out.message[:0])
		return out.writeEncoded(requestField, out.message)
	})
	s.staging.write(out) // writes nothing unless a restore is in progress
	out.writeRecord(trailerField, &fsmpb.Trailer{Records: out.records, Digest: s.Digest(), DigestVersion: DigestVersion})
	if err := out.finish(buffered); err != nil {
		return out.n, fmt.Errorf("write snapshot: %w", err)
	}
	return out.n, nil
}

// ReadSnapshot builds a state from a Raft snapshot that WriteTo has written. It reads r to its end. If any byte is
// changed, missing or added, it returns an error that wraps ErrBadSnapshot.
func ReadSnapshot(r io.Reader) (*State, error) {
	in := &frameReader{r: bufio.NewReaderSize(r, 256<<10), sum: sha256.New()}
	s, err := in.readState()
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return s, nil
}

// ReadSnapshotHeader reads only the header of a Raft snapshot, and does not verify the rest. Its errors are like those
// of ReadSnapshot.
func ReadSnapshotHeader(r io.Reader) (*fsmpb.Header, error) {
	in := &frameReader{r: bufio.NewReader(r), sum: sha256.New()}
	load := loader{s: New()}
	err := in.readMagic(snapshotMagic)
	if err == nil {
		var rec *fsmpb.Record
		rec, err = in.readRecord()
		if err == nil && rec == nil {
			err = badSnapshot("it is empty")
		} else if err == nil {
			const first = true
			err = load.loadRecord(rec, first)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return load.s.header(), nil
}

// readState reads a whole Raft snapshot, and returns the verified state.
func (r *frameReader) readState() (*State, error) {
	if err := r.readMagic(snapshotMagic); err != nil {
		return nil, err
	}
	s := New()
	var records uint64
	var trailer *fsmpb.Trailer
	load := loader{s: s}
	for {
		rec, err := r.readRecord()
		if err != nil {
			return nil, err
		}
		if rec == nil { // no record is left
			break
		}
		if trailer != nil {
			return nil, badSnapshot("records follow the trailer")
		}
		if t, ok := rec.Record.(*fsmpb.Record_Trailer); ok {
			trailer = t.Trailer
			continue
		}
		if err := load.loadRecord(rec, records == 0); err != nil {
			return nil, err
		}
		records++
	}
	if err := r.verifyChecksum(); err != nil {
		return nil, err
	}
	if trailer == nil || trailer.Records != records || records == 0 {
		return nil, badSnapshot("it is not complete")
	}
	if err := load.finishLease(); err != nil {
		return nil, err
	}
	s.updateReadyHeads()
	// Compare the state digests, unless the writer computed its digest in another way (DigestVersion). Even then,
	// verifyChecksum has verified the checksum of the bytes.
	if trailer.DigestVersion == DigestVersion && trailer.Digest != s.Digest() {
		return nil, badSnapshot("the state built from it has another digest than the one it was written from")
	}
	return s, nil
}

// A loader builds a state from records. The record of a lease is followed by one record for each of its holders, so the
// loader keeps the lease pending until it has read those.
type loader struct {
	s     *State
	lease *Lease // the pending lease; nil if there is none
}

// finishLease stores the pending lease, if there is one. It is called once no more of its holders can follow.
func (p *loader) finishLease() error {
	l := p.lease
	if l == nil {
		return nil
	}
	if !l.HasHolders() && l.former == nil {
		return badSnapshot("a lease that nobody has or had")
	}
	p.s.setLease(l.Name, l)
	p.lease = nil
	return nil
}

// loadHolder adds a holder to the pending lease.
func (p *loader) loadHolder(r *fsmpb.HolderRecord) error {
	if p.lease == nil {
		return badSnapshot("a holder without a lease")
	}
	h := holderFromProto(p.lease.Name, r)
	// The holders must come in ascending order of their tokens.
	if n := len(p.lease.Holders); n > 0 && p.lease.Holders[n-1].Token >= h.Token {
		return badSnapshot("the holders of a lease out of order")
	}
	p.lease.Holders = append(p.lease.Holders, h)
	return nil
}

// loadRecord loads one record into the state. first says whether it is the snapshot's first record, which must be the
// only header.
func (p *loader) loadRecord(rec *fsmpb.Record, first bool) error {
	s := p.s
	if h, ok := rec.Record.(*fsmpb.Record_Holder); ok {
		return p.loadHolder(h.Holder)
	}
	if err := p.finishLease(); err != nil {
		return err
	}
	h, isHeader := rec.Record.(*fsmpb.Record_Header)
	if isHeader != first {
		return badSnapshot("its header is missing or repeated")
	}
	if isHeader {
		return s.loadHeader(h.Header)
	}
	switch r := rec.Record.(type) {
	case *fsmpb.Record_Node:
		s.putNode(r.Node.Name, r.Node)
	case *fsmpb.Record_Lease:
		p.lease = leaseFromProto(r.Lease)
	case *fsmpb.Record_Waiter:
		w := &Waiter{Ticket: r.Waiter.Ticket, UntilMS: r.Waiter.UntilMs, Acquire: r.Waiter.Acquire}
		if w.Acquire == nil || w.Acquire.Request == nil {
			return badSnapshot("a waiter without a request")
		}
		s.setWaiter(w)
	case *fsmpb.Record_Key:
		k := keyFromProto(r.Key)
		k.ownerToken = r.Key.OwnerToken // keyFromProto omits it, because it also reads backups, which don't have it
		s.setKey(k.Key, k)
	case *fsmpb.Record_Request:
		if r.Request.Request == nil || r.Request.Outcome == nil {
			return badSnapshot("a request without a key or an outcome")
		}
		s.setRequest(requestKeyOfRecord(r.Request), r.Request)
	case *fsmpb.Record_Staging:
		if s.staging != nil {
			return badSnapshot("two staged backups")
		}
		s.staging = stagingFromProto(r.Staging)
	case *fsmpb.Record_Staged: // a key of the staging
		if s.staging == nil {
			return badSnapshot("a staged key without a staging")
		}
		s.staging.put(keyFromProto(r.Staged))
	default:
		return badSnapshot("a record of an unknown kind")
	}
	return nil
}

func (s *State) loadHeader(h *fsmpb.Header) error {
	if h.Version != snapshotVersion {
		return badSnapshot("format %d is %w", h.Version, ErrUnsupported)
	}
	// Refuse the snapshot if the cluster uses a log format that is too new for this version.
	if err := checkFormat(h.LogFormat); err != nil {
		return badSnapshot("%w", err)
	}
	s.format = h.LogFormat
	s.clusterID, s.index, s.base = h.ClusterId, h.Index, h.Base
	s.clockMS, s.floor, s.lastToken, s.restoreFloor = h.ClockMs, h.Floor, h.LastToken, h.RestoreFloor
	s.backupSavedMS = h.BackupSavedUnixMs
	if t := h.Totals; t != nil {
		s.totals = Totals{
			Grants: t.Grants, Renewals: t.Renewals, Expirations: t.Expirations, Releases: t.Releases,
			BelowWatermark: t.RefusedBelowWatermark, NewerIssued: t.RefusedNewerIssued, NotOnRecord: t.RefusedNotOnRecord,
			WrongLease: t.RefusedWrongLease, NotHeld: t.RefusedNotHeld, NotIssued: t.RefusedNotIssued,
		}
	}
	return nil
}

func (s *State) header() *fsmpb.Header {
	t := s.totals
	return &fsmpb.Header{
		Version: snapshotVersion, ClusterId: s.clusterID, Index: s.index, Base: s.base, LogFormat: s.format,
		ClockMs: s.clockMS, Floor: s.floor, LastToken: s.lastToken, RestoreFloor: s.restoreFloor, BackupSavedUnixMs: s.backupSavedMS,
		Totals: &fsmpb.Totals{
			Grants: t.Grants, Renewals: t.Renewals, Expirations: t.Expirations, Releases: t.Releases,
			RefusedBelowWatermark: t.BelowWatermark, RefusedNewerIssued: t.NewerIssued, RefusedNotOnRecord: t.NotOnRecord,
			RefusedWrongLease: t.WrongLease, RefusedNotHeld: t.NotHeld, RefusedNotIssued: t.NotIssued,
		},
	}
}

// toProto fills r with the lease, and returns r. It omits the current holders, which get records of their own.
func (l *Lease) toProto(r *fsmpb.LeaseRecord) *fsmpb.LeaseRecord {
	r.Name, r.Slots, r.Ended, r.GoneMs, r.LastToken, r.GraceUntilMs = l.Name, l.Slots, l.formerEndReason, l.removeAtMS, l.LastToken, l.GraceUntilMS
	r.Former = nil
	if l.former != nil {
		r.Former = l.former.toProto(new(fsmpb.HolderRecord))
	}
	return r
}

func leaseFromProto(r *fsmpb.LeaseRecord) *Lease {
	l := &Lease{
		Name: r.Name, Slots: r.Slots, LastToken: r.LastToken, GraceUntilMS: r.GraceUntilMs,
		formerEndReason: r.Ended, removeAtMS: r.GoneMs,
	}
	if r.Former != nil {
		l.former = holderFromProto(l.Name, r.Former)
	}
	return l
}

func (h *Holder) toProto(r *fsmpb.HolderRecord) *fsmpb.HolderRecord {
	r.Holder, r.Principal, r.Token, r.Take, r.PreviousToken = h.Holder, h.Principal, h.Token, h.Take, h.Previous
	r.TtlMs, r.DeadlineMs, r.GraceMs, r.Renewals = h.TTLMS, h.DeadlineMS, h.GraceMS, h.Renewals
	r.Metadata, r.RequestKey = h.Metadata, h.requestKey.decompress()
	return r
}

func holderFromProto(lease string, r *fsmpb.HolderRecord) *Holder {
	return &Holder{TTLMS: r.TtlMs, DeadlineMS: r.DeadlineMs, GraceMS: r.GraceMs, Renewals: r.Renewals, Grant: &Grant{
		Lease: lease, Holder: r.Holder, Principal: r.Principal, Token: r.Token, Take: r.Take,
		Previous: r.PreviousToken, Metadata: r.Metadata, requestKey: compressKey(r.RequestKey),
	}}
}

func (w *Waiter) toProto() *fsmpb.WaiterRecord {
	return &fsmpb.WaiterRecord{Ticket: w.Ticket, UntilMs: w.UntilMS, Acquire: w.Acquire}
}

// toProto fills r with the key as a backup stores it, and returns r.
func (k *Key) toProto(r *fsmpb.KeyRecord) *fsmpb.KeyRecord {
	r.Key, r.Present, r.Value, r.ContentType = k.Key, k.Present, k.Value, k.ContentType
	r.Version, r.Token, r.Watermark, r.Lease = k.Version, k.Token, k.Watermark, k.Lease
	return r
}

// toSnapshotProto is like toProto, but adds ownerToken: a token of a deleted key's owner, which keeps the tombstone
// from being removed while that token can write. Only Raft snapshots store it, because a restore ends all tokens.
func (k *Key) toSnapshotProto(r *fsmpb.KeyRecord) *fsmpb.KeyRecord {
	r.OwnerToken = k.ownerToken
	return k.toProto(r)
}

func keyFromProto(r *fsmpb.KeyRecord) *Key {
	return &Key{
		Key: r.Key, Present: r.Present, Value: r.Value, ContentType: r.ContentType,
		Version: r.Version, Token: r.Token, Watermark: r.Watermark, Lease: r.Lease,
	}
}
