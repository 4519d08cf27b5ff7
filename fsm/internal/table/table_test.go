package table

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

type record struct {
	name    string
	version uint64
	odd     bool
	value   string
}

const maxPacked = 512

func pack(p *Packed, r *record) {
	if len(r.value) <= maxPacked {
		p.Numbers(r.version)
		p.Flag(r.odd)
		p.Texts(r.value)
	}
}

func read(name, row string) *record {
	f := Fields(row)
	return &record{name, f.Number(), f.Flag(), f.Text()}
}

// What is large is kept as it is, and what is not is packed; a record can go from one to the other.
func TestTableOfLargeRecords(t *testing.T) {
	all := New(1, pack, read)
	for _, size := range []int{0, 1, maxPacked, maxPacked + 1, 1 << 20, 3, 1 << 20} {
		want := &record{"k", math.MaxUint64, true, strings.Repeat("v", size)}
		all.Set("k", want)
		all.evict(0)
		got, ok := all.Copy(read).Get("k")
		if !ok || *got != *want || all.Len() != 1 || (all.unpacked.Len() == 1) != (size > maxPacked) {
			t.Errorf("%d bytes: got %v, want them; %d rows, %d whole", size, ok, all.Len(), all.unpacked.Len())
		}
	}
	copied := all.Copy(read)
	all.Set("k", nil)
	if _, ok := all.Get("k"); ok || all.Len()+all.unpacked.Len() != 0 {
		t.Error("a removed record is still there")
	}
	if k, ok := copied.Get("k"); !ok || len(k.value) != 1<<20 {
		t.Error("the copy has lost it, too")
	}
}

// The cache changes nothing that a reader can see: not in the table, and not in a copy.
func TestTableWithASmallCache(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all, want := New(3, pack, read), map[string]*record{}
		copied, wantCopied := all.Copy(read), maps.Clone(want)
		for version := range uint64(100) {
			name := fmt.Sprint(rapid.IntRange(0, 6).Draw(t, "name"))
			switch rapid.IntRange(0, 9).Draw(t, "action") {
			case 8:
				copied, wantCopied = all.Copy(read), maps.Clone(want)
			case 9:
				all.Set(name, nil)
				delete(want, name)
			default:
				size := rapid.SampledFrom([]int{1, 100, maxPacked + 1}).Draw(t, "size")
				want[name] = &record{name, version, version%2 == 1, strings.Repeat("v", size)}
				all.Set(name, want[name])
			}
			if _, ok := all.Get(name); ok != (want[name] != nil) {
				t.Fatalf("%s exists: got %v, want %v", name, ok, !ok)
			}
			checkTable(t, all, want)
			checkTable(t, copied, wantCopied)
		}
	})
}

func checkTable(t *rapid.T, got *Table[record], want map[string]*record) {
	t.Helper()
	var names []string
	got.Scan(func(name string, listed *record) bool {
		names = append(names, name)
		if k, _ := got.Get(name); want[name] == nil || *k != *want[name] || *listed != *k {
			t.Fatalf("%s: got %+v, listed %+v, want %+v", name, k, listed, want[name])
		}
		return true
	})
	if all := slices.Sorted(maps.Keys(want)); !slices.Equal(names, all) || got.Len() != len(all) {
		t.Fatalf("got %d names, %v; want %v", got.Len(), names, all)
	}
	got.unpacked.Scan(func(name string, k *record) bool {
		if k != want[name] {
			t.Fatalf("an old large value of %s is still in memory", name)
		}
		return true
	})
}
