package election

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestHowLongATermHasLasted(t *testing.T) {
	type entry struct{ term, second uint64 }
	for name, tt := range map[string]struct {
		log  []entry
		want bool
	}{
		"long enough":                {[]entry{{4, 0}, {5, 20}, {5, 21}, {5, 30}}, true},
		"briefly, after a long term": {[]entry{{4, 0}, {4, 19}, {5, 20}, {5, 29}}, false},
		"one entry":                  {[]entry{{4, 0}, {5, 20}}, false},
		"it has stored no entry":     {[]entry{{3, 0}, {4, 1}, {4, 20}}, false},
		"compacted":                  {[]entry{{5, 20}, {5, 21}}, true},
		"the clock was set back":     {[]entry{{4, 0}, {5, 20}, {5, 1}}, false},
		"an empty log":               {nil, false},
	} {
		log := raft.NewInmemStore()
		for i, e := range tt.log {
			if err := log.StoreLog(&raft.Log{Index: uint64(100 + i), Term: e.term, AppendedAt: time.Unix(int64(e.second), 0)}); err != nil {
				t.Fatal(err)
			}
		}
		if got := Lasted(log, 5, 10*time.Second); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}
