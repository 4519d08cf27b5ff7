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
	// The numbers of files are part of the format. Refusals are apart, so that they can be listed.
	tenureFiles  = 56
	refusalFiles = 8
	allFiles     = tenureFiles + refusalFiles

	// MinBytes is the smallest budget: with less, one lease with the longest names could fill a file.
	// MaxBytes is the largest, since a query reads whole files.
	MinBytes = 16 << 20
	MaxBytes = 2 << 30

	// At flushBytes the buffer is written early. At mostBuffered, new records are dropped.
	flushBytes  = 512 << 10
	maxBuffered = 8 << 20
	maxGaps     = 32 // limits Store.missed, and also Store.restores
)

// A Store is the history of one node. It records nothing before Open. All methods may be called from any goroutine,
// but Record and Skip only from one at a time.
type Store struct {
	dir     string
	share   int64       // of the budget, for each file
	hasRoom func() bool // on the disk
	log     hclog.Logger
	writers writers

	mu       sync.Mutex // guards what follows; it is never held during I/O
	open     bool
	buffers  [allFiles][]byte
	buffered int
	seen     uint64 // the last entry that was recorded, or is in a gap
	seenMS   int64
	missed   []Gap // of all files, in order
	dropping bool  // the last of them goes on
	restores []restore

	filesLock chan struct{} // a semaphore that guards files
	files     [allFiles]file
	full      chan struct{}      // buffer of one: flush early
	syncs     chan chan struct{} // each is closed after a checkpoint

	Bytes   atomic.Int64  // on disk
	Dropped atomic.Uint64 // records that found no room in the buffer
}

// A restore has ended all tenures before it. The state tells that only later, when it frees their names.
type restore struct {
	Index uint64 `json:"index"`
	AtMS  int64  `json:"at_ms"`
}

// New makes a store that keeps at most so many bytes in a directory; 0: none.
func New(dir string, bytes uint64, hasRoom func() bool, log hclog.Logger) *Store {
	return &Store{
		dir: dir, share: int64(bytes / (allFiles + 1)), hasRoom: hasRoom, log: log, // one more for the file being rewritten
		filesLock: make(chan struct{}, 1), full: make(chan struct{}, 1), syncs: make(chan chan struct{}, 1),
	}
}

func hash(name string) int {
	return int(crc32.Checksum([]byte(name), castagnoli) >> 1)
}

func tenureFile(lease string) int { return hash(lease) % tenureFiles }

func (r *Record) file() int {
	if r.kind == kindTenure {
		return tenureFile(r.Lease)
	}
	return tenureFiles + (hash(cmp.Or(r.Lease, r.KeyLease))^int(r.group().token>>1&0xffff))%refusalFiles
}

// Record takes an entry that has been applied, after Explain. It never waits for the disk.
func (s *Store) Record(index uint64, at time.Time, events []fsm.Event) {
	var ms int64
	if !at.IsZero() {
		ms = max(at.UnixMilli(), 0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.open || index <= s.seen { // a replay of the log
		return
	}
	if n := len(s.missed); n > 0 && s.missed[n-1].UntilMS == 0 {
		s.missed[n-1].UntilMS = ms
	}
	room := s.buffered < maxBuffered
	s.dropping = s.dropping && !room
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
		await.Signal(s.full)
	}
}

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

func (s *Store) noteRestore(index uint64, ms int64) {
	s.restores = append(s.restores[max(0, len(s.restores)+1-maxGaps):], restore{index, ms})
}

// Skip says that the state is now that of a snapshot at this index. Entries up to it that were not recorded are a gap.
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
	if n > 0 && (s.dropping || s.missed[n-1].Through >= s.seen) {
		s.missed[n-1].Through, s.missed[n-1].UntilMS = through, ms
		return
	}
	if n >= maxGaps { // merge the two oldest gaps
		s.missed[1].After, s.missed[1].FromMS = s.missed[0].After, s.missed[0].FromMS
		s.missed = s.missed[1:]
	}
	s.missed = append(s.missed, Gap{Why: NotRecorded, After: s.seen, FromMS: s.seenMS, Through: through, UntilMS: ms})
}
