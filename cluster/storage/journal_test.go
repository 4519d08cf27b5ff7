package storage

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

var errCut = errors.New("the power is cut")

// power is what files run on. It is cut after so many writes and syncs, and then nothing works any
// more.
type power struct {
	mu   sync.Mutex // guards left, and all that runs on it
	left int        // -1: for ever
}

// cut makes the power last for so many uses; -1: for ever.
func (p *power) cut(after int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.left = after
}

func (p *power) gone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.left == 0
}

func (p *power) use() error {
	switch {
	case p.left == 0:
		return errCut
	case p.left > 0:
		p.left--
	}
	return nil
}

// cutFile is a file whose writes are on the disk only once it is synced. What a
// cut finds unsynced is there or not, page by page.
type cutFile struct {
	*power
	disk    []byte
	pending []byte
	dirty   map[int]bool // pages
}

func (f *cutFile) ReadAt(b []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return copy(b, f.pending[at:]), nil
}

func (f *cutFile) WriteAt(b []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	cut := f.use()
	copy(f.pending[at:], b) // a cut may come when all of it, some of it, or none is on the way
	for page := int(at) / journalPage; page*journalPage < int(at)+len(b); page++ {
		f.dirty[page] = true
	}
	if cut != nil {
		return 0, cut
	}
	return len(b), nil
}

func (f *cutFile) Sync() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.use(); err != nil {
		return err
	}
	copy(f.disk, f.pending)
	clear(f.dirty)
	return nil
}

func (f *cutFile) Close() error { return nil }

// restore is the disk after the cut: of what was not synced, keep decides.
func (f *cutFile) restore(keep func() bool) {
	for page := range len(f.disk) / journalPage {
		at, end := page*journalPage, (page+1)*journalPage
		if f.dirty[page] && keep() {
			copy(f.disk[at:end], f.pending[at:end])
		}
	}
	copy(f.pending, f.disk)
	clear(f.dirty)
}

// cutFiles are a journal's files, and their list, on such a disk.
type cutFiles struct {
	*power
	files   map[uint32]*cutFile
	stored  []listItem
	disk    *disk
	pending *[]listItem                // a cut came while it was written; nil: none did
	failing func() error               // what making a file comes to; nil: it succeeds
	wrap    func(f *cutFile) blockFile // nil: as it is
}

const benchPages = 12

func (c *cutFiles) list() ([]listItem, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stored, nil
}

func (c *cutFiles) setList(l []listItem) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.use(); err != nil {
		c.pending = &l
		return c.disk.noteWrite(err) // as checksumStore does
	}
	c.stored = l
	return nil
}

func (c *cutFiles) open(id uint32) (blockFile, error) {
	f := c.files[id]
	if f == nil {
		return nil, fmt.Errorf("there is no file %d", id)
	}
	return f, nil
}

func (c *cutFiles) make(id uint32) (blockFile, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failing != nil {
		if err := c.failing(); err != nil {
			return nil, err
		}
	}
	if err := c.use(); err != nil {
		return nil, err
	}
	const size = benchPages * journalPage
	f := &cutFile{power: c.power, disk: make([]byte, size), pending: make([]byte, size), dirty: map[int]bool{}}
	c.files[id] = f
	if c.wrap != nil {
		return c.wrap(f), nil
	}
	return f, nil
}

func (c *cutFiles) remove(id uint32) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.files, id)
	return nil
}

func (c *cutFiles) removeUnlisted(list []listItem) error {
	kept := make(map[uint32]*cutFile)
	for _, l := range list {
		kept[l.id] = c.files[l.id]
	}
	c.files = kept
	return nil
}

// restore is what there is after the cut: a list that was being written is the old or the new one.
func (c *cutFiles) restore(keep func() bool) {
	for _, id := range slices.Sorted(maps.Keys(c.files)) { // in order, for rapid
		c.files[id].restore(keep)
	}
	if c.pending != nil && keep() {
		c.stored = *c.pending
	}
	c.pending = nil
}

// journalBench is a journal on such files.
type journalBench struct {
	power *power
	files *cutFiles
	ended string // why the process has ended
	j     *journal
}

func newJournalBench(t interface{ Fatal(...any) }) *journalBench {
	p := &power{left: -1}
	b := &journalBench{power: p, files: &cutFiles{power: p, files: map[uint32]*cutFile{}}}
	if err := b.open(); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *journalBench) open() (err error) {
	b.files.disk = newDisk(hclog.NewNullLogger(), newGauge(), func(why string) { b.ended = why })
	if b.j, err = readJournal(b.files, benchPages*journalPage); err != nil {
		return err
	}
	b.j.background = func(do func()) { do() } // or the scheduler would decide which file gets which entries
	return b.j.prepareForAppends(b.files.disk)
}

// inBackground has the next file made concurrently with appends, as a node does.
func (b *journalBench) inBackground() { b.j.background = b.j.preparing.Go }

// crash opens the journal again after a loss of power. Of what was not flushed, nothing is left.
func (b *journalBench) crash() error {
	b.j.preparing.Wait()
	b.files.restore(func() bool { return false })
	return b.open()
}

// logModel is what a log should be.
type logModel struct {
	first, last uint64            // 0: it is empty
	data        map[uint64]string // before first is what may be there, too
}

// with is the log after an append.
func (m logModel) with(logs []*raft.Log) logModel {
	from := logs[0].Index
	next := logModel{m.first, m.last, maps.Clone(m.data)}
	if m.last == 0 {
		next = logModel{first: from, data: map[uint64]string{}}
	}
	maps.DeleteFunc(next.data, func(i uint64, _ string) bool { return i >= from })
	for _, l := range logs {
		next.data[l.Index], next.last = string(l.Data), l.Index
	}
	return next
}

// difference is what the journal has otherwise than the model; "": nothing. It may have more at the
// front.
func (b *journalBench) difference(m logModel) string {
	first, last := b.j.bounds()
	if last != m.last || first > m.first || first == 0 && last > 0 {
		return fmt.Sprintf("entries %d to %d, want %d to %d", first, last, m.first, m.last)
	}
	for i := first; i != 0 && i <= last; i++ {
		want, ok := m.data[i]
		if l, err := b.j.get(i); err != nil || !ok || string(l.Data) != want || l.Index != i || l.Term != i/10 || string(l.Extensions) != "x" {
			return fmt.Sprintf("entry %d: %+v %v, want %v (%d bytes)", i, l, err, ok, len(want))
		}
	}
	return ""
}

func logEntries(first uint64, sizes []int, mark byte) (logs []*raft.Log) {
	for i, n := range sizes {
		index := first + uint64(i)
		logs = append(logs, &raft.Log{Index: index, Term: index / 10, Data: bytes.Repeat([]byte{mark}, n), Extensions: []byte("x")})
	}
	return logs
}

func manyEntries(first uint64, n int, term uint64) (logs []*raft.Log) {
	for i := range n {
		logs = append(logs, &raft.Log{Index: first + uint64(i), Term: term, Data: []byte("a")})
	}
	return logs
}

// P9: whatever happens when, what was acknowledged is there afterwards. Of an append under way, the
// first entries may be there. What was deleted at the end is there again unless it was replaced, and
// what was deleted at the front may be.
func TestP9_JournalAgainstACutOfPower(t *testing.T) {
	cuts := 0
	rapid.Check(t, func(t *rapid.T) {
		b := newJournalBench(t)
		var live, stored logModel // what the log is, and what it would be after a cut
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			if rapid.IntRange(0, 3).Draw(t, "cut") == 0 {
				b.power.cut(rapid.IntRange(0, 8).Draw(t, "after"))
			}
			var err error
			outcomes := []logModel{stored} // after a cut
			switch what := rapid.SampledFrom([]string{"append", "append", "append", "append", "front", "end", "gap"}).Draw(t, "step"); {
			case live.last > 0 && what == "front":
				to := rapid.Uint64Range(live.first, live.last).Draw(t, "to")
				from, _ := b.j.FirstIndex() // as Raft does it
				if err = b.j.DeleteRange(from, to); err != nil {
					stored.first = to + 1 // and some before that, perhaps
					outcomes = []logModel{stored}
				} else if live.first = to + 1; live.first > live.last {
					live = logModel{}
				} else {
					stored.first = live.first
					outcomes = []logModel{stored}
				}
			case live.last > 0 && what == "end":
				from := rapid.Uint64Range(live.first, live.last).Draw(t, "from")
				if from == live.first { // all of it
					from, _ = b.j.FirstIndex()
				}
				if err = b.j.DeleteRange(from, live.last); err != nil {
					t.Fatal(err)
				}
				if live.last = from - 1; live.first > live.last {
					live = logModel{}
				}
			default:
				next := live.last + 1
				if what == "gap" { // as after a snapshot of the leader's
					next += rapid.Uint64Range(1, 50).Draw(t, "by")
				}
				size := rapid.SampledFrom([]int{0, 10, 300, 5000, journalPage * (benchPages - 2)})
				logs := logEntries(next, rapid.SliceOfN(size, 1, 6).Draw(t, "sizes"), byte(rapid.IntRange('a', 'z').Draw(t, "mark")))
				if what == "gap" || live.last == 0 { // a new log
					live, stored = logModel{}, logModel{}
					outcomes = append(outcomes, stored)
				}
				for n := range logs {
					outcomes = append(outcomes, stored.with(logs[:n+1]))
				}
				if err = b.j.StoreLogs(logs); err == nil {
					live, stored = live.with(logs), stored.with(logs)
					outcomes = []logModel{stored}
				}
			}
			if !b.power.gone() {
				if err != nil {
					t.Fatal(err)
				}
				b.power.cut(-1)
				if d := b.difference(live); d != "" {
					t.Fatal(d)
				}
				continue
			}
			cuts++
			for again := true; again; {
				b.power.cut(-1)
				b.files.restore(func() bool { return rapid.Bool().Draw(t, "it is there") })
				if rapid.IntRange(0, 3).Draw(t, "and while it starts") == 0 {
					b.power.cut(rapid.IntRange(0, 4).Draw(t, "after"))
				}
				err := b.open()
				if again = err != nil && b.power.gone(); err != nil && !again {
					t.Fatalf("after the cut: %v", err)
				}
			}
			b.power.cut(-1)
			var wrong []string
			found := slices.IndexFunc(outcomes, func(o logModel) bool {
				d := b.difference(o)
				wrong = append(wrong, d)
				return d == ""
			})
			if found < 0 {
				t.Fatalf("after a cut it is none of what it may be: %q", wrong)
			}
			live, stored = outcomes[found], outcomes[found]
		}
	})
	if cuts == 0 {
		t.Error("the power was never cut")
	}
}
