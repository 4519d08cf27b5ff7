package logcheck

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func TestP9_TermSnapshotAndEntriesMustFitTogether(t *testing.T) {
	type entries [][2]uint64 // index and term
	for name, c := range map[string]struct {
		votedIn, snapshotTerm uint64 // the node is in term 2, and the snapshot is of entry 5
		entries               entries
		want                  string // "": no error
	}{
		"whole":                           {2, 2, entries{{6, 2}, {7, 2}}, ""},
		"only a snapshot":                 {2, 2, nil, ""},
		"a hole that the snapshot covers": {2, 2, entries{{1, 1}, {6, 2}}, ""},
		"a gap behind the snapshot":       {2, 2, entries{{7, 2}}, "no snapshot reaches"},
		"a hole behind the snapshot":      {2, 2, entries{{6, 2}, {8, 2}}, "read entry 7"},
		"a later vote":                    {3, 2, nil, "has voted in term 3"},
		"a later snapshot":                {2, 3, nil, "a snapshot of term 3"},
		"a later last entry":              {2, 2, entries{{6, 2}, {7, 3}}, "entries of term 3"},
		"a later first entry":             {2, 2, entries{{6, 3}, {7, 2}}, "entries of term 3"},
	} {
		t.Run(name, func(t *testing.T) {
			store, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
			_, err := snapshots.Create(1, 5, c.snapshotTerm, raft.Configuration{}, 1, nil)
			err = errors.Join(err, store.SetUint64([]byte("CurrentTerm"), 2), store.SetUint64([]byte("LastVoteTerm"), c.votedIn))
			for _, e := range c.entries {
				err = errors.Join(err, store.StoreLog(&raft.Log{Index: e[0], Term: e[1]}))
			}
			if err != nil {
				t.Fatal(err)
			}
			err = CheckStores(store, store, snapshots)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

type failingTerms struct {
	raft.StableStore
	err error
}

func (s failingTerms) GetUint64([]byte) (uint64, error) { return 0, s.err }

func TestOnlyAMissingTermCountsAsZero(t *testing.T) {
	for text, wantOK := range map[string]bool{"not found": true, "input/output error": false} {
		store := raft.NewInmemStore()
		if err := CheckStores(store, failingTerms{store, errors.New(text)}, raft.NewInmemSnapshotStore()); (err == nil) != wantOK {
			t.Errorf("%s: got %v", text, err)
		}
	}
}
