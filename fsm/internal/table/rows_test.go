package table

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
		all, want := NewRows(), map[string]string{}
		compare := func(got *Rows, want map[string]string) {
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
	ordered, mixed := NewRows(), NewRows()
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
	for _, all := range []*Rows{&ordered, &mixed} {
		all.blocks.Scan(func(_, block string) bool {
			if len(block) > blockBytes {
				t.Errorf("a block of %d bytes", len(block))
			}
			return true
		})
	}
}
