package fsm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// A table of rows is a map with an order, however the rows fall into blocks.
func TestRows(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all, want := newRows(), map[string]string{}
		compare := func(got *rows, want map[string]string) {
			t.Helper()
			names, from := slices.Sorted(maps.Keys(want)), fmt.Sprint(rapid.IntRange(0, 999).Draw(t, "from"))
			last := ""
			if len(names) > 0 {
				last = names[len(names)-1]
			}
			if got.Len() != len(want) || got.Last() != last {
				t.Fatalf("%d rows, the last is %q; want %d, and %q", got.Len(), got.Last(), len(want), last)
			}
			seen := []string{}
			got.Ascend(from, func(name, row string) bool {
				if row != want[name] {
					t.Fatalf("%s has %q, want %q", name, row, want[name])
				}
				seen = append(seen, name)
				return true
			})
			if at, _ := slices.BinarySearch(names, from); !slices.Equal(seen, names[at:]) {
				t.Fatalf("from %s on there are %v, want %v", from, seen, names[at:])
			}
		}
		for range rapid.IntRange(1, 500).Draw(t, "changes") {
			name := fmt.Sprint(rapid.IntRange(0, 999).Draw(t, "name"))
			old, existed := want[name]
			if got, ok := all.Get(name); got != old || ok != existed {
				t.Fatalf("%s has %q, %v; want %q, %v", name, got, ok, old, existed)
			}
			var got string
			var ok bool
			if rapid.IntRange(0, 3).Draw(t, "delete") == 0 {
				got, ok = all.Delete(name)
				delete(want, name)
			} else {
				want[name] = strings.Repeat(name, rapid.SampledFrom([]int{0, 1, 20, 200, 2000}).Draw(t, "size"))
				got, ok = all.Set(name, want[name])
			}
			if got != old || ok != existed {
				t.Fatalf("%s had %q, %v; want %q, %v", name, got, ok, old, existed)
			}
		}
		compare(&all, want)
		copied, before := all.Copy(), maps.Clone(want)
		for name := range before {
			all.Set(name, "changed")
			want[name] = "changed"
		}
		compare(&copied, before)
		compare(&all, want)
	})
}

// Names that come in their order, as indexes do, leave no block half empty; and none is long.
func TestRowsFillTheirBlocks(t *testing.T) {
	ordered, mixed := newRows(), newRows()
	const count = 10_000
	for i := range count {
		ordered.Set(fmt.Sprintf("%05d", i), "0123456789")
		mixed.Set(fmt.Sprintf("%05d", i*7919%count), "0123456789")
	}
	const perBlock = blockBytes / (1 + 5 + 1 + 10)
	if n := ordered.blocks.Len(); n > count/perBlock+1 {
		t.Errorf("%d blocks for names in order, want %d", n, count/perBlock+1)
	}
	if n := mixed.blocks.Len(); n > 2*count/perBlock+1 {
		t.Errorf("%d blocks for names in any order, want at most %d", n, 2*count/perBlock+1)
	}
	for _, all := range []*rows{&ordered, &mixed} {
		all.blocks.Scan(func(_, block string) bool {
			if len(block) > blockBytes {
				t.Errorf("a block of %d bytes", len(block))
			}
			return true
		})
	}
}

// evictAll empties the cache, so that the next reads come from the rows.
func (t *table[T]) evictAll() {
	for slot := range t.cache {
		t.evict(slot)
	}
}

// A lease with two holders is kept whole, be it that it has only one slot: no entry makes one, but a snapshot could have it.
func TestTableOfAnOddLease(t *testing.T) {
	leases := newLeases()
	for holders := range 3 {
		want := &Lease{Name: "l", Slots: 1}
		for i := range holders {
			want.Holders = append(want.Holders, &Holder{Grant: &Grant{Lease: "l", Token: uint64(i + 1)}})
		}
		leases.Set("l", want)
		leases.evictAll()
		if got, _ := leases.Copy(new(leaseParts).read).Get("l"); got.digest() != want.digest() || len(got.Holders) != holders {
			t.Errorf("got %d holders, want %d", len(got.Holders), holders)
		}
	}
}

// What is large is kept as it is, and what is not is kept as text; a record can go from one to
// the other.
func TestTableOfLargeRecords(t *testing.T) {
	keys := newKeys()
	for _, size := range []int{0, 1, maxPackedValue, maxPackedValue + 1, 1 << 20, 3, 1 << 20} {
		want := &Key{Key: "k", Present: true, Value: []byte(strings.Repeat("v", size)), Version: 7, Token: 6, Watermark: 8, Lease: "l", ContentType: "text/plain"}
		keys.Set("k", want)
		keys.evictAll()
		got, ok := keys.Copy(new(Key).read).Get("k")
		if !ok || got.digest() != want.digest() || keys.Len() != 1 || keys.whole.Len() != map[bool]int{true: 1}[size > maxPackedValue] {
			t.Errorf("%d bytes: got %v, want them; %d rows, %d whole", size, ok, keys.Len(), keys.whole.Len())
		}
	}
	copied := keys.Copy(new(Key).read)
	keys.Set("k", nil)
	if _, ok := keys.Get("k"); ok || keys.Len()+keys.whole.Len() != 0 {
		t.Error("a removed key is still there")
	}
	if k, ok := copied.Get("k"); !ok || len(k.Value) != 1<<20 {
		t.Error("the copy has lost it, too")
	}
}

// The cache changes nothing that a reader can see: not in the table, and not in a copy.
func TestTableWithASmallCache(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		keys, want := newKeys(), map[string]*Key{}
		keys.cache = keys.cache[:3]
		copied, wantCopied := keys.Copy(new(Key).read), maps.Clone(want)
		for version := range uint64(100) {
			name := fmt.Sprint(rapid.IntRange(0, 6).Draw(t, "name"))
			switch rapid.IntRange(0, 9).Draw(t, "action") {
			case 8:
				copied, wantCopied = keys.Copy(new(Key).read), maps.Clone(want)
			case 9:
				keys.Set(name, nil)
				delete(want, name)
			default:
				size := rapid.SampledFrom([]int{1, 100, maxPackedValue + 1}).Draw(t, "size")
				want[name] = &Key{Key: name, Present: true, Version: version, Value: make([]byte, size)}
				keys.Set(name, want[name])
			}
			if _, ok := keys.Get(name); ok != (want[name] != nil) {
				t.Fatalf("%s exists: got %v, want %v", name, ok, !ok)
			}
			checkTable(t, keys, want)
			checkTable(t, copied, wantCopied)
		}
	})
}

func checkTable(t *rapid.T, got *table[Key], want map[string]*Key) {
	t.Helper()
	var names []string
	got.Scan(func(name string, listed *Key) bool {
		names = append(names, name)
		if k, _ := got.Get(name); want[name] == nil || k.digest() != want[name].digest() || listed.digest() != k.digest() {
			t.Fatalf("%s: got %+v, listed %+v, want %+v", name, k, listed, want[name])
		}
		return true
	})
	if all := slices.Sorted(maps.Keys(want)); !slices.Equal(names, all) || got.Len() != len(all) {
		t.Fatalf("got %d names, %v; want %v", got.Len(), names, all)
	}
	got.whole.Scan(func(name string, k *Key) bool {
		if k != want[name] {
			t.Fatalf("an old large value of %s is still in memory", name)
		}
		return true
	})
}
