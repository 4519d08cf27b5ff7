package copies

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/lifecycle"
)

// A probe is a message to a Raft address that asks the process there to describe itself. Nodes use probes to find
// members that have moved, and to tell a member from copies of it (locate.go, guard.go, clones.go).

// logEnd identifies the last entry of a log.
type logEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// newerThan reports whether e is more up to date than other, as Raft's elections judge it: by term, then by
// index.
func (e logEnd) newerThan(other logEnd) bool {
	return cmp.Or(cmp.Compare(e.Term, other.Term), cmp.Compare(e.Index, other.Index)) > 0
}

// ownLogEnd returns the end of this node's log, or of its snapshot if that reaches further.
func ownLogEnd(m *lifecycle.Member) logEnd {
	stats := m.Raft.Stats() // the library exposes the last entry's term nowhere else
	// end reads one pair of values from stats, such as last_log_term and last_log_index.
	end := func(prefix string) logEnd {
		term, _ := strconv.ParseUint(stats[prefix+"_term"], 10, 64)
		index, _ := strconv.ParseUint(stats[prefix+"_index"], 10, 64)
		return logEnd{term, index}
	}
	log, snapshot := end("last_log"), end("last_snapshot")
	if log.Index >= snapshot.Index {
		return log
	}
	return snapshot
}

// A process is one running program with a member's id, as it describes itself in answer to a probe. If a data
// directory was copied, several processes have the same id.
type process struct {
	at         raft.ServerAddress // the address that was probed
	advertised raft.ServerAddress // the Raft address that the process gives as its own

	Boot     string             `json:"boot"` // the boot id: random, and new at each start
	Log      logEnd             `json:"log"`
	Recorded raft.ServerAddress `json:"recorded,omitempty"` // its own address in its Raft configuration
	Copy     bool               `json:"copy,omitempty"`     // the process knows that it is a copy

	// HasMajority says whether the process, a follower that can't reach its leader, reaches a majority without that
	// leader. It is nil if that is unknown.
	HasMajority *bool `json:"has_majority,omitempty"`

	Twin *process `json:"twin,omitempty"` // set if the probe asked for the sender's twin (FindTwin), and one was found
}

// is reports whether two answers came from the same process.
func (p process) is(other process) bool { return p.Boot == other.Boot }

// outranks reports whether p has a better claim to the member's id than other: its log is newer, or the logs are
// equal and only other is known to be a copy.
func (p process) outranks(other process) bool {
	return p.Log.newerThan(other.Log) || p.Log == other.Log && other.Copy && !p.Copy
}

// A probeNote is the content of a probe.
type probeNote struct {
	From string `json:"from"` // the sender's boot id
	// Copy, if set, tells the process with this boot id that it is a copy. Why is the evidence.
	Copy string `json:"copy,omitempty"`
	Why  string `json:"why,omitempty"`
	// FindTwin asks the receiver to probe the sender's recorded address, and to report any other process that answers
	// there with the sender's id (clones.go).
	FindTwin bool `json:"find_twin,omitempty"`
}

// sendProbe sends note to the process at the address at, and returns its description. It fails unless that process has
// the member id id.
func sendProbe(ctx context.Context, m *lifecycle.Member, id raft.ServerID, at raft.ServerAddress, note probeNote) (process, error) {
	question, err := json.Marshal(note)
	if err != nil {
		return process{}, err
	}
	p := process{at: at}
	var answer []byte
	done := make(chan error, 1)
	go func() { // Probe may block until the transport's timeout, which must not delay a shutdown
		var err error
		p.advertised, answer, err = m.Transport.Probe(id, at, question)
		done <- err
	}()
	select {
	case err = <-done:
	case <-ctx.Done():
		return process{}, ctx.Err()
	}
	if err == nil {
		err = json.Unmarshal(answer, &p)
	}
	return p, err
}
