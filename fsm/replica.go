package fsm

import (
	"fmt"

	"fencepost/fsm/fsmpb"
)

// A Replica is one node's copy of the state, with a check that it has not diverged (P14). It keeps the state digests of
// its most recent indexes. The leader sends one of its own digests in each Tick command, and the replica compares that
// with its digest for the same index.
type Replica struct {
	*State
	digests [1 << 16]struct{ index, digest uint64 } // a ring buffer: a public index modulo its length is the position
}

// NewReplica returns a replica that takes ownership of s.
func NewReplica(s *State) *Replica { return &Replica{State: s} }

// Apply is like State.Apply, but takes the entry's Raft index. An error means that this replica must stop: it can't
// apply the entry, or its state differs from the leader's.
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

// Tick returns a command that only moves the cluster clock. It carries this replica's current digest, if that is
// known, for the other replicas to compare.
func (r *Replica) Tick() *fsmpb.Command {
	// DigestVersion identifies the way in which this code computes digests.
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

// digestAt returns the digest of the state at an index. ok is false if the ring buffer does not have it.
func (r *Replica) digestAt(index uint64) (digest uint64, ok bool) {
	d := r.digests[index%uint64(len(r.digests))]
	// The position may hold the digest of another index. Index 0 means "no digest", and would match an unused position.
	return d.digest, index != 0 && d.index == index
}

// compare returns an error if the leader's digest differs from this replica's for the same index. It skips the check if
// the leader computes digests in another way, or if this replica has no digest for that index.
func (r *Replica) compare(t *fsmpb.Tick) error {
	if t.DigestVersion != DigestVersion {
		return nil
	}
	if own, ok := r.digestAt(t.DigestIndex); ok && own != t.Digest {
		return fmt.Errorf("this replica differs from the leader's: the digest at index %d is %016x here and %016x there", t.DigestIndex, own, t.Digest)
	}
	return nil
}
