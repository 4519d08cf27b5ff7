package storage

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// tailBench is a journal that has just appended entry 2, and the file as it was before and after.
type tailBench struct {
	*journalBench
	file          *cutFile
	before, after []byte
	at, length    int // of the record
	data          []byte
}

// newTailBench appends data. Unless leftover is nil, it gets the pages of that append, and returns what
// an earlier use of the file left in their place.
func newTailBench(t *testing.T, data []byte, leftover func(pages []byte) []byte) *tailBench {
	t.Helper()
	b := &tailBench{journalBench: newJournalBench(t), data: data}
	b.put(t, manyEntries(1, 1, 1)...)
	b.file = b.files.files[b.j.active.id]
	b.before = bytes.Clone(b.file.disk)
	b.put(t, &raft.Log{Index: 2, Term: 1, Data: data})
	b.after, b.at = bytes.Clone(b.file.disk), int(b.j.active.lastOffset)
	r, _ := recordAt(b.after[b.at:])
	b.length = recordHeaderSize + len(r.body)
	if leftover != nil {
		copy(b.before[b.at:], leftover(bytes.Clone(b.pages(b.after))))
		copy(b.after[b.j.active.nextOffset:], b.before[b.j.active.nextOffset:])
	}
	return b
}

func (b *tailBench) pages(file []byte) []byte { return file[b.at:][:padded(b.length)] }

// withoutTrailer makes the record one of version 0.2.0.
func (b *tailBench) withoutTrailer() { clear(b.pages(b.after)[b.length:]) }

// start opens the journal with this file, and returns what it logs and whether it has entry 2.
func (b *tailBench) start(t *testing.T, file []byte) (logged string, kept bool, err error) {
	t.Helper()
	copy(b.file.disk, file)
	b.file.restore(func() bool { return false })
	var log strings.Builder
	b.files.disk = newDisk(hclog.New(&hclog.LoggerOptions{Output: &log}), newGauge(), func(why string) { t.Error(why) })
	if b.j, err = readJournal(b.files, benchPages*journalPage); err == nil {
		err = b.j.prepareForAppends(b.files.disk)
	}
	if err != nil {
		return log.String(), false, err
	}
	l, err := b.j.get(2)
	if err == nil && !bytes.Equal(l.Data, b.data) || err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		t.Fatalf("entry 2 is not what was written: %v", err)
	}
	return log.String(), err == nil, nil
}

// wantCleanRestart checks that the last start left nothing for the next one to report.
func (b *tailBench) wantCleanRestart(t *testing.T, wantKept bool) {
	t.Helper()
	if logged, kept, err := b.start(t, b.file.disk); err != nil || logged != "" || kept != wantKept {
		t.Fatalf("the next start: kept %v, want %v; error %v; logged %q", kept, wantKept, err, logged)
	}
}

func randomBytes(seed byte, n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

// A flip in the first sector is refused. Behind it, the bit is corrected.
func TestP9_AFlippedBitInTheLastRecordLosesNothing(t *testing.T) {
	for _, size := range []int{0, 60, 477, 478, 5000, journalPage - 45, journalPage - 35} { // the last two leave no room for a trailer
		b := newTailBench(t, randomBytes(1, size), nil)
		for bit := 0; bit < b.length*8; bit++ {
			at := bit / 8
			if at > 2*recordHeaderSize && at < b.length-2 && at/2 != sectorBytes/2 && bit%61 != 0 {
				continue
			}
			file := bytes.Clone(b.after)
			file[b.at+at] ^= 1 << (bit % 8)
			logged, kept, err := b.start(t, file)
			if at < sectorBytes {
				if !errors.Is(err, errDamaged) || !bytes.Equal(b.file.pending, file) {
					t.Fatalf("%d bytes, bit %d: got %v, kept %v; want a refusal that changes nothing", size, bit, err, kept)
				}
				continue
			}
			if err != nil || !kept || !strings.Contains(logged, "corrected") {
				t.Fatalf("%d bytes, bit %d: kept %v, error %v, logged %q", size, bit, kept, err, logged)
			}
			b.wantCleanRestart(t, true)
		}
	}
}

// Without a trailer, the entries of a record of several sectors are dropped as by that version.
func TestP9_AFlippedBitInARecordOfAnOlderVersion(t *testing.T) {
	for _, size := range []int{60, 700} {
		b := newTailBench(t, randomBytes(1, size), nil)
		b.withoutTrailer()
		b.file.disk = bytes.Clone(b.after)
		b.wantCleanRestart(t, true)
		for at := range b.length {
			file := bytes.Clone(b.after)
			file[b.at+at] ^= 1 << (at % 8)
			logged, _, err := b.start(t, file)
			certain := at < recordHeaderSize || b.length <= sectorBytes
			if errors.Is(err, errDamaged) != certain || !certain && !strings.Contains(logged, "dropped") {
				t.Fatalf("%d bytes, byte %d: error %v, logged %q", size, at, err, logged)
			}
		}
	}
}

func TestP9_OtherDamageToTheLastRecord(t *testing.T) {
	overwrite := func(from, to int) func([]byte) {
		return func(b []byte) { copy(b[from:], randomBytes(2, to-from)) }
	}
	for name, c := range map[string]struct {
		size    int
		spoil   func(record []byte)
		refused bool // otherwise dropped, and logged
	}{
		"bytes of a small record":       {200, overwrite(60, 90), true},
		"zeros in a small record":       {200, func(b []byte) { clear(b[60:90]) }, true},
		"the checksum of a small one":   {200, overwrite(4, 8), true},
		"the magic":                     {5000, overwrite(0, 4), true},
		"the generation and the number": {5000, overwrite(8, 20), true},
		"the length":                    {5000, overwrite(20, 28), true},
		"the whole head":                {200, overwrite(0, recordHeaderSize), false},
		"a zeroed first sector":         {200, func(b []byte) { clear(b[:sectorBytes]) }, false},
		"a write cut inside a sector":   {200, func(b []byte) { clear(b[100:]) }, false},
		"a write cut inside the head":   {200, func(b []byte) { clear(b[16:]) }, false},
		"bytes of a large record":       {5000, overwrite(2000, 2010), false},
	} {
		t.Run(name, func(t *testing.T) {
			b := newTailBench(t, randomBytes(1, c.size), nil)
			c.spoil(b.pages(b.after))
			logged, _, err := b.start(t, b.after)
			if errors.Is(err, errDamaged) != c.refused || !c.refused && !strings.Contains(logged, "dropped") {
				t.Errorf("error %v, logged %q", err, logged)
			}
		})
	}
}

// Every subset of an append's sectors reaches the disk, over everything that a file may have held.
func TestP9_ATornAppendIsNeverRefused(t *testing.T) {
	earlier := func(pages []byte) []byte { // the same entry in another generation, as 0.2.0 wrote it
		r, _ := recordAt(pages)
		l, _, _ := readLog(r.body)
		clear(pages)
		copy(pages, forgedRecord(r.generation^1, r.number, []*raft.Log{l}))
		return pages
	}
	leftovers := map[string]func([]byte) []byte{
		"zeros":          nil,
		"random bytes":   func(pages []byte) []byte { return randomBytes(3, len(pages)+journalPage) },
		"the same entry": earlier,
		"one bit apart in each sector": func(pages []byte) []byte {
			pages = earlier(pages)
			for at := sectorBytes; at < len(pages); at += sectorBytes {
				pages[at] ^= 1
			}
			return pages
		},
	}
	for name, leftover := range leftovers {
		for _, size := range []int{60, 479, 3000} {
			for _, hasTrailer := range []bool{true, false} {
				t.Run(fmt.Sprint(name, size, hasTrailer), func(t *testing.T) {
					data := randomBytes(1, size)
					data[size-1] = 1 // with 479 bytes, the only bit in the second sector
					b := newTailBench(t, data, leftover)
					if !hasTrailer {
						b.withoutTrailer()
					}
					b.tearInEveryWay(t, hasTrailer, leftover == nil)
				})
			}
		}
	}
}

func (b *tailBench) tearInEveryWay(t *testing.T, hasTrailer, newFile bool) {
	const sectors = journalPage / sectorBytes
	for written := range 1 << sectors {
		file := bytes.Clone(b.before)
		for i := range sectors {
			if written&(1<<i) != 0 {
				copy(b.pages(file)[i*sectorBytes:][:sectorBytes], b.pages(b.after)[i*sectorBytes:])
			}
		}
		whole, untouched := bytes.Equal(b.pages(file)[:b.length], b.pages(b.after)[:b.length]), bytes.Equal(file, b.before)
		visible := !untouched && (newFile || written&1 != 0 || hasTrailer && written>>(sectors-1) != 0)
		logged, kept, err := b.start(t, file)
		if err != nil || whole && !kept || (logged != "") != (visible && !whole) {
			t.Fatalf("sectors %08b: kept %v, error %v, logged %q", written, kept, err, logged)
		}
		if logged != "" {
			b.wantCleanRestart(t, kept)
		}
	}
}

// CRC-32C alone would take this torn record for one with a flipped bit, and "correct" it into garbage.
func TestP9_ATornRecordThatLooksLikeAFlippedBit(t *testing.T) {
	b := newTailBench(t, randomBytes(1, 3000), nil)
	for i, v := range []byte{0xf1, 0x76, 0xec, 0x05, 0x01} { // the polynomial, which the checksum cannot see
		b.after[b.at+2*sectorBytes+100+i] ^= v
	}
	if _, ok := recordAt(b.after[b.at:]); !ok {
		t.Fatal("the change is visible to the checksum")
	}
	b.after[b.at+2*sectorBytes] ^= 1
	if logged, kept, err := b.start(t, b.after); err != nil || kept || !strings.Contains(logged, "dropped") {
		t.Errorf("kept %v, error %v, logged %q", kept, err, logged)
	}
}

// The damaged record replaced entries, and the next file follows the replaced ones without a gap.
func TestP9_ADamagedRecordAtTheEndOfAnEarlierFile(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, manyEntries(1, 3, 1)...)
	b.put(t, manyEntries(2, 1, 2)...)
	first := b.j.active
	b.put(t, &raft.Log{Index: 3, Term: 2, Data: make([]byte, 9*journalPage)})
	copy(b.files.files[first.id].pending[first.lastOffset+recordHeaderSize:], "xx")
	if _, err := readJournal(b.files, benchPages*journalPage); !errors.Is(err, errDamaged) {
		t.Errorf("got %v", err)
	}
}

// The record of a clean stop has no entries, so its damage is no reason to wipe a node.
func TestADamagedMarkOfACleanStopIsNotRefused(t *testing.T) {
	b := newTailBench(t, []byte("a"), nil)
	if err := b.j.close(); err != nil {
		t.Fatal(err)
	}
	stopped, at := bytes.Clone(b.file.disk), int(b.j.active.lastOffset)
	for bit := range recordHeaderSize * 8 {
		file := slices.Clone(stopped)
		file[at+bit/8] ^= 1 << (bit % 8)
		if logged, kept, err := b.start(t, file); err != nil || !kept || logged == "" {
			t.Fatalf("bit %d: kept %v, error %v, logged %q", bit, kept, err, logged)
		}
	}
}

// The only survivor may be the damaged node, so 'recover' and 'debug log' read what a node refuses.
func TestP9_ToolsReadADamagedLastRecord(t *testing.T) {
	for damage, want := range map[string]struct {
		last uint64
		says string
	}{"of Key/26": {26, "corrected"}, "OF KEY/26": {25, "may have been acknowledged"}} {
		dir := killedDir(t)
		path := one(t, dir, "raft.journal1")
		file, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, bytes.Replace(file, []byte("of key/26"), []byte(damage), 1), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := openDir(t, dir, "n1"); !errors.Is(err, errDamaged) || !strings.Contains(err.Error(), "wipe") {
			t.Fatalf("%s: a node gets %v", damage, err)
		}
		info, entries := readUnchanged(t, dir)
		value := fmt.Sprint("of key/", want.last)
		if info.Last != want.last || !strings.Contains(info.Tail, want.says) || !bytes.Contains(entries[len(entries)-1].Data, []byte(value)) {
			t.Errorf("%s: got %+v, want %+v", damage, info, want)
		}
	}
}
