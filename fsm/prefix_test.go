package fsm

import (
	"fmt"
	"runtime"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
	"fencepost/scripts/testkit/check/model"
)

// An entry's work is bounded in records and in bytes, and the entries together miss no key.
func TestP15_DeletingByPrefixTakesBoundedSteps(t *testing.T) {
	s, m, index := New(), model.New(), uint64(0)
	apply := func(c *fsmpb.Command) *fsmpb.Outcome {
		t.Helper()
		index++
		want, _ := m.Apply(index, 1, proto.CloneOf(c))
		got, _, err := s.Apply(index, 1, c)
		if err != nil || got.Code != fsmpb.Code_CODE_OK || !proto.Equal(got, want) {
			t.Fatalf("entry %d: got %v, %v, want %v", index, got, err, want)
		}
		return got
	}
	token := apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: "a", Holder: "h", TtlMs: 1000}}}).Token
	fill := func(prefix string, count, bytes int) {
		w := &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: token}}}
		for i := range count {
			w.Ops = append(w.Ops, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: fmt.Sprint(prefix, i), Value: make([]byte, bytes)})
		}
		apply(&fsmpb.Command{Op: &fsmpb.Command_Write{Write: w}})
	}
	fill("large/", 20, 512<<10)
	fill("small/", 2500, 1)
	for _, step := range []struct {
		prefix string
		want   []uint64
	}{
		{"large/", []uint64{16, 4}},
		{"small/", []uint64{1000, 1000, 500}},
		{"small/", []uint64{0, 0, 0}}, // the records of deleted keys count, too
	} {
		var got []uint64
		for after := ""; len(got) == 0 || after != "" && len(got) < 10; {
			d := apply(&fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: &fsmpb.DeletePrefix{Prefix: step.prefix, After: after, Limit: MaxDeletionLimit}}}).Deletion
			got, after = append(got, d.Keys), d.Next
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("%s: the entries deleted %v keys, want %v", step.prefix, got, step.want)
		}
	}
	compareWithModel(t, s, m)
}

// It is the way out of a full memory, so what stays of a key must not keep its value alive.
func TestP15_DeletingByPrefixFreesTheValues(t *testing.T) {
	const count, valueBytes = 20_000, 500
	s := New()
	s.keys = table.New(1, packKey, readKey)
	for i := range count {
		name := fmt.Sprint("t/", i)
		s.setKey(name, &Key{Key: name, Present: true, Value: make([]byte, valueBytes), Version: 1, Token: 1, Watermark: 1, Lease: "l"})
	}
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before, after := live(), ""
	for index := range uint64(count / MaxDeletionLimit) {
		o, _, err := s.Apply(index+2, 1, &fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: &fsmpb.DeletePrefix{Prefix: "t/", After: after, Limit: MaxDeletionLimit}}})
		if err != nil {
			t.Fatal(err)
		}
		after = o.Deletion.Next
	}
	if freed := before - live(); freed < count*valueBytes/2 || s.Counts().Keys != 0 {
		t.Errorf("deleting %d bytes of values freed %d, and left %d keys", count*valueBytes, freed, s.Counts().Keys)
	}
}
