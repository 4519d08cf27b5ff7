package history

import (
	"cmp"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/internal/await"
	"fencepost/fsm"
)

const (
	// The numbers of files are part of the format. Refusals have files of their own, so that a query can list all of
	// them without reading the tenures.
	tenureFiles  = 56
	refusalFiles = 8
	allFiles     = tenureFiles + refusalFiles

	// MinBytes is the smallest disk budget: with less, the records of a single lease with very long names could fill a
	// file. MaxBytes is the largest, since a query reads whole files.
	MinBytes = 16 << 20
	MaxBytes = 2 << 30

	// When the buffers together reach flushBytes, they are written early. At maxBuffered, new records are dropped.
	flushBytes  = 512 << 10
	maxBuffered = 8 << 20
	maxGaps     = 32 // limits Store.missed, and also Store.restores
)

// A Store is the history of one node. Record puts records into buffers, and a goroutine that the caller of Open runs
// writes them to the files. The Store records nothing before Open. All methods may be called from any goroutine, but
// Record and Skip only from one at a time.
type Store struct {
	dir        string
	fileBudget int64       // each file's share of the disk budget, in bytes; 0 if no history is kept
	hasRoom    func() bool // reports whether the disk has enough free space
	log        hclog.Logger
	writers    writers // the leases and holders of recently ended tokens, to name a refusal's writer

	mu       sync.Mutex       // guards what follows; it is never held during I/O
	open     bool             // Open has succeeded
	buffers  [allFiles][]byte // for each file, the encoded records that are not yet written
	buffered int              // the total size of the buffers
	seen     uint64           // the index of the last entry that was recorded, or is in a gap
	seenMS   int64            // the time of that entry; 0 if it is unknown
	missed   []Gap            // the gaps that affect all files, oldest first
	dropping bool             // records are being dropped, so the last gap in missed is still growing
	restores []restore        // the latest restores, oldest first

	filesLock   chan struct{} // a semaphore that guards files
	files       [allFiles]file
	buffersFull chan struct{}      // asks for an early flush; has a buffer of one
	syncs       chan chan struct{} // requests to make the files durable; each channel is closed after the attempt

	Bytes   atomic.Int64  // the size of the files on disk
	Dropped atomic.Uint64 // how many records were dropped because the buffers were full
}

// A restore is the entry that restored a backup, which ended all tenures before it. But the names of those leases stay
// blocked for a while, and the state machine reports a tenure's end only when it frees the name. So queries use these
// records to move the end back to the restore.
type restore struct {
	Index uint64 `json:"index"`
	AtMS  int64  `json:"at_ms"`
}

// New returns a Store that keeps at most the given number of bytes in dir. With 0 bytes, it keeps no history.
func New(dir string, bytes uint64, hasRoom func() bool, log hclog.Logger) *Store {
	return &Store{
		dir: dir, fileBudget: int64(bytes / (allFiles + 1)), hasRoom: hasRoom, log: log, // one extra share for a file that is being rewritten
		filesLock: make(chan struct{}, 1), buffersFull: make(chan struct{}, 1), syncs: make(chan chan struct{}, 1),
	}
}

// hash returns a checksum of the name. It drops one bit, so that the result is not negative where an int has 32 bits.
func hash(name string) int {
	return int(crc32.Checksum([]byte(name), castagnoli) >> 1)
}

func tenureFile(lease string) int { return hash(lease) % tenureFiles }

// file returns the number of the file that stores the record. The files for refusals come after those for tenures.
func (r *Record) file() int {
	if r.kind == kindTenure {
		return tenureFile(r.Lease)
	}
	// A refusal's file is chosen by the writer's lease, or else by the key's lease. If neither is known, 16 bits of the
	// token spread the refusals instead: group().token is 0 in all other cases, and for tokens that were never issued.
	return tenureFiles + (hash(cmp.Or(r.Lease, r.KeyLease))^int(r.group().token>>1&0xffff))%refusalFiles
}

// Record buffers the records for the events of an applied entry. The caller must first complete the events with
// Explain, which adds the writers of refusals. Record never waits for the disk: if the buffers are full, it drops the
// records and stores a gap.
func (s *Store) Record(index uint64, at time.Time, events []fsm.Event) {
	var ms int64
	if !at.IsZero() {
		ms = max(at.UnixMilli(), 0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.open || index <= s.seen { // an entry that was seen before comes from a replay of the log
		return
	}
	// A gap from Skip has no end time yet, and takes the time of this entry.
	if n := len(s.missed); n > 0 && s.missed[n-1].UntilMS == 0 {
		s.missed[n-1].UntilMS = ms
	}
	room := s.buffered < maxBuffered
	s.dropping = s.dropping && !room // dropping ends when the buffers have room again
	for i := range events {
		if events[i].Kind == fsm.EventRestored {
			s.noteRestore(index, ms)
		}
		r, ok := recordOf(&events[i], ms)
		if !ok {
			continue
		}
		if !room {
			s.Dropped.Add(1)
			s.addGap(index, ms)
			s.dropping = true
			continue
		}
		b := &s.buffers[r.file()]
		s.buffered -= len(*b)
		*b = r.append(*b)
		s.buffered += len(*b)
	}
	s.seen, s.seenMS = index, ms
	if s.buffered >= flushBytes {
		await.Signal(s.buffersFull)
	}
}

// recordOf returns the record for an event at the time ms, or false if the history doesn't keep such events.
func recordOf(e *fsm.Event, ms int64) (Record, bool) {
	switch e.Kind {
	case fsm.EventGranted:
		return Record{kind: kindTenure, Lease: e.Name, Holder: e.Holder, Token: e.Token, GrantedMS: ms}, true
	case fsm.EventReleased, fsm.EventExpired:
		return Record{kind: kindTenure, Lease: e.Name, Holder: e.PreviousHolder, Token: e.PreviousToken, Index: e.Index, AtMS: ms, Reason: e.Reason, Forced: e.Forced}, true
	case fsm.EventRefused:
		w := cmp.Or(e.Writer, &fsm.Writer{})
		return Record{
			kind: kindRefusal, Lease: w.Lease, Holder: e.Holder, Token: e.Token, Index: e.Index, AtMS: ms, Reason: e.Reason,
			Key: e.Name, KeyLease: e.Lease, Principal: e.Principal, CurrentHolder: w.CurrentHolder, CurrentToken: w.CurrentToken, Watermark: e.Watermark,
		}, true
	}
	return Record{}, false
}

// noteRestore records a restore, and keeps only the latest maxGaps restores.
func (s *Store) noteRestore(index uint64, ms int64) {
	s.restores = append(s.restores[max(0, len(s.restores)+1-maxGaps):], restore{index, ms})
}

// Skip tells the store that the node has loaded a Raft snapshot at this index. The entries up to the index that were not
// recorded become a gap.
func (s *Store) Skip(index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open && index > s.seen {
		s.addGap(index, 0) // Record fills in the time from the next entry
		s.seen, s.seenMS = index, 0
	}
}

// addGap records that the entries after s.seen, up to the index through, are missing. It extends the last gap if the
// new one continues it. The caller holds mu.
func (s *Store) addGap(through uint64, ms int64) {
	n := len(s.missed)
	// The new gap continues the last one if records are still being dropped, or if no entry was recorded in between.
	if n > 0 && (s.dropping || s.missed[n-1].Through >= s.seen) {
		s.missed[n-1].Through, s.missed[n-1].UntilMS = through, ms
		return
	}
	if n >= maxGaps { // merge the two oldest gaps
		s.missed[1].After, s.missed[1].FromMS = s.missed[0].After, s.missed[0].FromMS
		s.missed = s.missed[1:]
	}
	// The gap covers the indexes after After, up to and including Through. FromMS and UntilMS are their times.
	s.missed = append(s.missed, Gap{Why: NotRecorded, After: s.seen, FromMS: s.seenMS, Through: through, UntilMS: ms})
}
