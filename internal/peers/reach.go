package peers

import (
	"errors"
	"fmt"
	"net"
	"time"
)

// This file detects a leader that its followers can't reach. Raft's leader opens all of its connections itself. So it
// keeps leading with a wrong address or behind a firewall, although nobody can send it a request. Each follower
// therefore keeps checking the leader's addresses, and the leader reads the results from the followers' status.

const (
	// UnreachableAfter is how long an address must keep failing to count as unreachable. A single failure is not
	// enough, because a node that is starting or busy misses an answer now and then.
	UnreachableAfter = 2 * time.Second
	// busyRequests is how many requests within UnreachableAfter make a node count as busy. It is far more than health
	// probes and metrics scrapes send.
	busyRequests = 100
)

// A LeaderCheck is what a follower has found at the recorded addresses of the leader of a term. It has the same fields
// as cluster.LeaderCheck. HTTPError is about the leader's API, and RaftError about its Raft address. Each is empty if
// the address works, or has not yet failed for long enough. TimedOut is true if HTTPError is a timeout.
type LeaderCheck struct {
	Term      uint64 `json:"term"`
	HTTPAddr  string `json:"http_addr"`
	HTTPError string `json:"http_error"`
	RaftError string `json:"raft_error"`
	TimedOut  bool   `json:"timed_out"`
}

// keepsFailing reports whether the check has failed without a break for at least UnreachableAfter.
func (r result) keepsFailing() bool {
	return r.err != nil && r.lastFinishedAt.Sub(r.failingSince) >= UnreachableAfter
}

// LeaderCheck returns what this follower has found at the leader's recorded addresses. It returns nil on the leader,
// and while the leader's API has neither answered nor failed for long enough.
func (m *Monitor) LeaderCheck() *LeaderCheck {
	f := m.latest.Load()
	api := f.statusCheck(f.Leader.URL)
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
	// Report the Raft address if it keeps failing. If the API keeps failing too, one failure is enough.
	if raft.keepsFailing() || (raft.err != nil && api.keepsFailing()) {
		found.RaftError = fmt.Sprintf("%s (%v)", f.Leader.RaftAddr, raft.err)
	}
	return found
}

// HasMajority reports whether this follower and the voters that it reaches form a majority without the leader. The
// voters are probed only while neither of the leader's addresses answers. At other times, it returns nil for
// "unknown".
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

// missesBothPorts reports whether this follower reaches neither the leader's API nor its Raft address.
func (f *findings) missesBothPorts() bool {
	return f.cutOff() && f.results[check{probeLeader, f.Leader.RaftAddr}].err != nil
}

// Unreached returns a message for each of this leader's two addresses that no follower reaches. A message is "" if
// some follower reaches the address, if no follower has reported yet, or if this node does not lead.
//
// While the leader gets many requests, timeouts of its API don't count as failures. The leader is then overloaded
// rather than unreachable, and its successor would be overloaded, too.
func (m *Monitor) Unreached() (api, raft string) {
	f := m.latest.Load()
	if !f.Leader.IsSelf {
		return "", ""
	}
	var apiWorks, raftWorks bool
	for _, member := range f.others() {
		reported := f.statusCheck(member.URL).status.LeaderCheck
		isAboutThisLeader := reported != nil && reported.Term == f.Leader.Term && reported.HTTPAddr == hostOf(f.Leader.URL)
		if !isAboutThisLeader {
			continue
		}
		apiWorks = apiWorks || reported.HTTPError == "" || (reported.TimedOut && f.requestRate.busy)
		raftWorks = raftWorks || reported.RaftError == ""
		// Prepare both messages. They are cleared below if any follower reaches the address.
		api = fmt.Sprintf("no follower reaches its API at %s (%s). Check its --advertise-http and the firewall", reported.HTTPAddr, reported.HTTPError)
		raft = fmt.Sprintf("no follower reaches its Raft address %s. Check its --advertise-raft and the firewall", reported.RaftError)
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

// A requestRate tracks whether this node is busy, by counting requests in windows of up to UnreachableAfter.
type requestRate struct {
	since time.Time // when the current window began
	total uint64    // the count of all requests at that time
	busy  bool      // the previous window reached busyRequests
}

// updated returns r, given the current count of all requests. It starts a new window once the current one has reached
// busyRequests, or has lasted for UnreachableAfter.
func (r requestRate) updated(total uint64) requestRate {
	busy := total-r.total >= busyRequests
	if busy || time.Since(r.since) >= UnreachableAfter {
		return requestRate{since: time.Now(), total: total, busy: busy}
	}
	return r
}
