package fsm

import (
	"maps"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"fencepost/fsm/fsmpb"
)

// Writes that share an entry do what they do in entries of their own, but for the index that
// they leave as the version.
func TestP4_WritesDecideAloneInASharedEntry(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, g := New(), newGenerator()
		for range rapid.IntRange(1, 60).Draw(t, "entries") {
			c := g.next(t)
			o, events, err := s.Apply(g.index, g.term, c)
			if err != nil {
				t.Fatal(err)
			}
			g.learn(t, c, o, events)
		}
		shared, alone := s, throughSnapshot(t, s)
		first := s.Index() + 1<<20 // no token that the generator makes up is among the next indexes
		writes := g.writes(t)
		got, _, err := shared.Apply(first, g.term, &fsmpb.Command{NowMs: g.nowMS, Term: g.term, Op: &fsmpb.Command_Writes{Writes: writes}})
		if err != nil || len(got.Writes) != len(writes.Writes) {
			t.Fatalf("%d outcomes of %d writes: %v", len(got.Writes), len(writes.Writes), err)
		}
		inEntry := func(index *uint64) {
			if *index > first {
				*index = first
			}
		}
		for i, w := range withDerivedKeys(writes).Writes {
			want, _, err := alone.Apply(first+uint64(i), g.term, &fsmpb.Command{NowMs: g.nowMS, Term: g.term, Op: &fsmpb.Command_Write{Write: w}})
			if err != nil {
				t.Fatal(err)
			}
			want = proto.CloneOf(want)
			inEntry(&want.Index)
			inEntry(&want.Version)
			for _, op := range want.Ops {
				inEntry(&op.Version)
			}
			if !proto.Equal(got.Writes[i], want) {
				t.Fatalf("write %d, %v:\ngot  %v\nwant %v", i, w, got.Writes[i], want)
			}
		}
		alone.keys.Scan(func(_ string, k *Key) bool {
			inEntry(&k.Version)
			alone.keys.Set(k.Key, k)
			return true
		})
		if contents(shared) != contents(alone) || shared.Totals() != alone.Totals() || !maps.Equal(requestsOf(shared), requestsOf(alone)) {
			t.Fatalf("got  %s\nwant %s", contents(shared), contents(alone))
		}
	})
}
