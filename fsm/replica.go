package fsm

import (
	"fmt"

	"fencepost/fsm/fsmpb"
)

// A Replica is one node's copy of the state. It keeps the digests of its last states, and compares
// them with those of the leader, which Ticks carry (P14).
type Replica struct {
	*State
	digests [1 << 16]struct{ index, digest uint64 }
}

// NewReplica makes a replica of a state, which belongs to it from then on.
func NewReplica(s *State) *Replica { return &Replica{State: s} }

// Apply applies an entry with Raft's index. An error means that this replica must not go on: it
// cannot apply the entry, or differs from the leader's.
func (r *Replica) Apply(raftIndex, term uint64, c *fsmpb.Command) (*fsmpb.Outcome, []Event, error) {
	if tick := c.GetTick(); tick != nil {
		if err := r.compare(tick); err != nil {
			return nil, nil, err
		}
	}
	o, events, err := r.State.Apply(r.PublicIndex(raftIndex), term, c)
	if err != nil {
		return nil, nil, err
	}
	r.storeDigest(r.Index(), r.Digest())
	return o, events, nil
}

// Tick is a command that only moves the clock, and carries a digest for the other replicas to
// compare.
func (r *Replica) Tick() *fsmpb.Command {
	t := &fsmpb.Tick{DigestVersion: DigestVersion}
	if digest, ok := r.digestAt(r.Index()); ok {
		t.Digest, t.DigestIndex = digest, r.Index()
	}
	return &fsmpb.Command{Op: &fsmpb.Command_Tick{Tick: t}}
}

func (r *Replica) storeDigest(index, digest uint64) {
	d := &r.digests[index%uint64(len(r.digests))]
	d.index, d.digest = index, digest
}

func (r *Replica) digestAt(index uint64) (digest uint64, ok bool) {
	d := r.digests[index%uint64(len(r.digests))]
	return d.digest, index != 0 && d.index == index
}

func (r *Replica) compare(t *fsmpb.Tick) error {
	if t.DigestVersion != DigestVersion {
		return nil
	}
	if own, ok := r.digestAt(t.DigestIndex); ok && own != t.Digest {
		return fmt.Errorf("this replica differs from the leader's: the digest at index %d is %016x here and %016x there", t.DigestIndex, own, t.Digest)
	}
	return nil
}
