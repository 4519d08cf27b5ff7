package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"

	"github.com/hashicorp/raft"
)

// logEnd is the last entry of a log.
type logEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// newerThan compares logs as Raft's elections do.
func (e logEnd) newerThan(other logEnd) bool {
	return cmp.Or(cmp.Compare(e.Term, other.Term), cmp.Compare(e.Index, other.Index)) > 0
}

func (m *member) logEnd() logEnd {
	stats := m.raft.Stats() // nothing else has the term
	end := func(of string) logEnd {
		term, _ := strconv.ParseUint(stats[of+"_term"], 10, 64)
		index, _ := strconv.ParseUint(stats[of+"_index"], 10, 64)
		return logEnd{term, index}
	}
	log, snapshot := end("last_log"), end("last_snapshot")
	if log.Index >= snapshot.Index {
		return log
	}
	return snapshot
}

// A process is one running program with a member's id, as it describes itself to a probe. There are
// several with one id if a data directory was copied. Nodes up to 0.2.0 tell only their address.
type process struct {
	at         raft.ServerAddress // where it has answered
	advertised raft.ServerAddress

	Boot     string             `json:"boot"` // random, and new at each start
	Log      logEnd             `json:"log"`
	Recorded raft.ServerAddress `json:"recorded,omitempty"` // its address in its own copy of Raft's configuration
	Copy     bool               `json:"copy,omitempty"`     // it knows that it is a copy

	HasMajority *bool `json:"has_majority,omitempty"` // see peers.Monitor.HasMajority; nil up to version 0.7.0

	Twin *process `json:"twin,omitempty"` // the answer to probeNote.FindTwin
}

func (p process) described() bool { return p.Boot != "" }

// is says whether two answers have come from one process.
func (p process) is(other process) bool {
	return p.Boot == other.Boot && (p.described() || p.advertised == other.advertised)
}

// outranks says whether p has the better claim to the id. In doubt it has not.
func (p process) outranks(other process) bool {
	if !p.described() || !other.described() {
		return false
	}
	return p.Log.newerThan(other.Log) || p.Log == other.Log && other.Copy && !p.Copy
}

// A probeNote is what a probe tells the process that it reaches.
type probeNote struct {
	From string `json:"from"` // the sender's process.Boot
	// Copy is the process.Boot of a process that is a copy, and Why the evidence.
	Copy string `json:"copy,omitempty"`
	Why  string `json:"why,omitempty"`
	// FindTwin asks whether another process answers at the sender's recorded address (clones.go).
	FindTwin bool `json:"find_twin,omitempty"`
}

// probe asks the process at an address to describe itself. It fails unless that has this id.
func (m *member) probe(ctx context.Context, id raft.ServerID, at raft.ServerAddress, note probeNote) (process, error) {
	question, err := json.Marshal(note)
	if err != nil {
		return process{}, err
	}
	p := process{at: at}
	var answer []byte
	done := make(chan error, 1)
	go func() { // ends by the transport's timeout, which a stop must not wait for
		var err error
		p.advertised, answer, err = m.transport.Probe(id, at, question)
		done <- err
	}()
	select {
	case err = <-done:
	case <-ctx.Done():
		return process{}, ctx.Err()
	}
	if err == nil && len(answer) > 0 {
		err = json.Unmarshal(answer, &p)
	}
	return p, err
}
