package sim

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"
)

// mostReadStall is long enough for another leader to be elected, and to overwrite the log.
const mostReadStall = 3 * time.Second

// stallReaders stalls the goroutines that read the leader's log next, as a busy scheduler may.
// It returns once they have begun to stall, or have had the time to.
func (w *world) stallReaders(r *rand.Rand) {
	p := w.leading()
	if p == nil {
		return
	}
	for range 1 + r.IntN(len(w.hosts)-1) {
		select {
		case p.inspector.readStalls <- between(r, 0, mostReadStall):
		case <-time.After(2 * w.config.Commit):
		}
	}
}

// awaitReaders waits until no reader is stalled.
func (w *world) awaitReaders() {
	for _, h := range w.hosts {
		for h.disk.stalledReaders.Load() > 0 {
			time.Sleep(livenessLook)
		}
	}
}

// GetLog may stall after it has read, so that its caller's next read finds another log.
func (in *inspector) GetLog(index uint64, entry *raft.Log) error {
	err := in.mounted.GetLog(index, entry)
	select {
	case stall := <-in.readStalls:
		in.stallReader(stall)
	default:
	}
	return err
}

func (in *inspector) stallReader(stall time.Duration) {
	in.d.stalledReaders.Add(1)
	defer in.d.stalledReaders.Add(-1)
	term := in.storedTerm()
	rest(in.life, stall)
	if in.live() && in.d.termAt(in.d.lastIndex()) > term {
		in.w.effects.count(readerOutlastsTerm)
	}
}
