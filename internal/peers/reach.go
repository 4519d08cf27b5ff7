package peers

import (
	"errors"
	"fmt"
	"net"
	"time"
)

// Raft's leader only calls out. So it goes on leading with a wrong address or behind a firewall,
// while nobody can send it a request. Each follower therefore keeps checking the leader's addresses,
// and the leader keeps asking for the results.

const (
	// UnreachableAfter is how long an address must keep failing to count as unreachable. A node that
	// is starting or busy misses an answer now and then.
	UnreachableAfter = 2 * time.Second
	// busyRequests within UnreachableAfter are far more than health probes and scrapes make.
	busyRequests = 100
)

// A LeaderCheck is a cluster.LeaderCheck.
type LeaderCheck struct {
	Term      uint64 `json:"term"`
	HTTPAddr  string `json:"http_addr"`
	HTTPError string `json:"http_error"`
	RaftError string `json:"raft_error"`
	TimedOut  bool   `json:"timed_out"`
}

func (r result) keepsFailing() bool {
	return r.err != nil && r.ended.Sub(r.failingSince) >= UnreachableAfter
}

// LeaderCheck returns what this follower has found at the leader's recorded addresses, or nil if it can't tell yet.
func (m *Monitor) LeaderCheck() *LeaderCheck {
	f := m.latest.Load()
	api := f.at(f.Leader.URL)
	if f.Leader.IsSelf || (!api.hasWorked && !api.keepsFailing()) {
		return nil
	}
	found := &LeaderCheck{Term: f.Leader.Term, HTTPAddr: hostOf(f.Leader.URL)}
	if api.keepsFailing() {
		found.HTTPError = api.err.Error()
		network, ok := errors.AsType[net.Error](api.err)
		found.TimedOut = ok && network.Timeout()
	}
	raft := f.results[check{probeLeader, f.Leader.RaftAddr}]
	if raft.keepsFailing() || (raft.err != nil && api.keepsFailing()) {
		found.RaftError = fmt.Sprintf("%s (%v)", f.Leader.RaftAddr, raft.err)
	}
	return found
}

// HasMajority reports whether this follower reaches a majority of the voters without its leader.
// It finds that out only while it reaches neither of the leader's addresses, and returns nil otherwise.
func (m *Monitor) HasMajority() *bool {
	f := m.latest.Load()
	if !f.missesBothPorts() {
		return nil
	}
	voters, reached := 0, 0
	for _, member := range f.Members {
		if !member.Voter {
			continue
		}
		voters++
		if member.ID == f.ID || f.results[check{probeVoter, member.ID}].ok() {
			reached++
		}
	}
	return new(reached > voters/2)
}

func (f *findings) missesBothPorts() bool {
	return f.cutOff() && f.results[check{probeLeader, f.Leader.RaftAddr}].err != nil
}

// Unreached says why no follower reaches this leader's API, and why none reaches its Raft address.
// Each is "" if one does, or none has told.
//
// A leader that gets many requests is not unreachable just because its answers come too late. It is
// overloaded, and its successor would be, too.
func (m *Monitor) Unreached() (api, raft string) {
	f := m.latest.Load()
	if !f.Leader.IsSelf {
		return "", ""
	}
	var apiWorks, raftWorks bool
	for _, member := range f.others() {
		c := f.at(member.URL).status.LeaderCheck
		if c == nil || c.Term != f.Leader.Term || c.HTTPAddr != hostOf(f.Leader.URL) {
			continue
		}
		apiWorks = apiWorks || c.HTTPError == "" || (c.TimedOut && f.load.busy)
		raftWorks = raftWorks || c.RaftError == ""
		api = fmt.Sprintf("no follower reaches its API at %s (%s). Check its --advertise-http and the firewall", c.HTTPAddr, c.HTTPError)
		raft = fmt.Sprintf("no follower reaches its Raft address %s. Check its --advertise-raft and the firewall", c.RaftError)
	}
	if apiWorks {
		api = ""
	}
	if raftWorks {
		raft = ""
	}
	return api, raft
}

// NoteRequest counts a request that has arrived at this node's API.
func (m *Monitor) NoteRequest() { m.requests.Add(1) }

// requestRate tells whether many requests have arrived lately.
type requestRate struct {
	since time.Time
	total uint64 // at that time
	busy  bool
}

func (r requestRate) updated(total uint64) requestRate {
	busy := total-r.total >= busyRequests
	if busy || time.Since(r.since) >= UnreachableAfter {
		return requestRate{since: time.Now(), total: total, busy: busy}
	}
	return r
}
