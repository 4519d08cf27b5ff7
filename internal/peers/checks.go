package peers

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

// This file defines the checks that a Monitor runs on other nodes, and decides which of them are needed and due. The
// package's comment explains "cut off", "detour" and "recorded".
//
// The findings f have each check's latest result, and what this node knows by itself: its own ID, its ClusterID, the
// Members, and the Leader (zero if it knows none).

// A check is one test of another node that a Monitor repeats.
type check struct {
	kind   checkKind
	target string // a URL, a Raft address or a member's id, depending on kind
}

type checkKind int

const (
	askStatus    checkKind = iota // who answers at this URL?
	tryDetour                     // does a request reach the leader through this URL?
	probeLeader                   // does the leader answer at this Raft address?
	probeVoter                    // could the voter with this id vote, at its recorded Raft address?
	locateMember                  // where does the member with this id answer Raft?
)

// An outcome is what one run of a check has found.
type outcome struct {
	err    error
	status Status // set only by askStatus
	route  Route  // set only by tryDetour
}

// A result is the latest outcome of a check, with some facts about its runs. The zero value means that it never ran.
type result struct {
	outcome
	activeRun      uint64 // the number of the run in progress, or 0
	firstBeganAt   time.Time
	lastFinishedAt time.Time // zero if no run has finished
	failingSince   time.Time // when the first of the consecutive failures finished; meaningful only if err is set
	hasWorked      bool      // at least one run has succeeded
}

func (r result) withRunStarted(run uint64) result {
	r.activeRun = run
	if r.firstBeganAt.IsZero() {
		r.firstBeganAt = time.Now()
	}
	return r
}

func (r result) withRunFinished(o outcome) result {
	r.lastFinishedAt = time.Now()
	if r.err == nil { // the previous run has not failed, so a series of failures would start now
		r.failingSince = r.lastFinishedAt
	}
	r.outcome = o
	r.activeRun = 0
	r.hasWorked = r.hasWorked || o.err == nil
	return r
}

// ok reports whether a run has finished, and the latest one succeeded.
func (r result) ok() bool { return !r.lastFinishedAt.IsZero() && r.err == nil }

// statusCheck returns the result of asking the API at url for its status.
func (f *findings) statusCheck(url string) result { return f.results[check{askStatus, url}] }

// answeringURLs returns the sorted URLs at which nodes of this cluster answer. It leaves out nodes that report that
// they were removed, or that their cluster was replaced.
func (f *findings) answeringURLs() (urls []string) {
	for c, r := range f.results {
		if c.kind == askStatus && r.ok() && r.status.ClusterID == f.ClusterID && !r.status.Removed && r.status.ReplacedBy == "" {
			urls = append(urls, c.target)
		}
	}
	slices.Sort(urls)
	return urls
}

// cutOff reports whether this node knows no leader whose recorded API answers.
func (f *findings) cutOff() bool {
	return !f.Leader.IsSelf && (f.Leader.URL == "" || f.statusCheck(f.Leader.URL).err != nil)
}

// pruneAndListDue forgets the results of checks that are no longer needed, and returns the checks that are due. urls
// lists all other APIs that the node has heard of. A check is due if it is not running, and a pause has passed since
// its last run. That pause is shorter while this node is cut off. At other times, skipPause makes it 0.
func (f *findings) pruneAndListDue(urls func() []string, skipPause bool) (due []check) {
	wanted := f.wantedChecks(urls)
	maps.DeleteFunc(f.results, func(c check, _ result) bool { return !wanted[c] })
	pause := checkEvery
	if f.cutOff() {
		pause = searchEvery
	} else if skipPause {
		pause = 0
	}
	for c := range wanted {
		if r := f.results[c]; r.activeRun == 0 && time.Since(r.lastFinishedAt) >= pause {
			due = append(due, c)
		}
	}
	return due
}

// wantedChecks returns the checks that this node needs now. While all is well, a follower checks only its leader, and
// the leader checks its followers. If the leader or a member is missing, the node asks every API that it has heard of.
func (f *findings) wantedChecks(urls func() []string) map[check]bool {
	wanted := map[check]bool{}
	want := func(kind checkKind, targets ...string) {
		for _, target := range targets {
			if target != "" && f.ClusterID != "" {
				wanted[check{kind, target}] = true
			}
		}
	}
	if !f.Leader.IsSelf {
		want(askStatus, f.Leader.URL)
		want(probeLeader, f.Leader.RaftAddr)
	}
	// Locate members only after a short time (searchEvery) without a leader. By then an ordinary election may be over,
	// and the APIs have reported their Raft addresses.
	leaderless := f.Leader.ID == "" && time.Since(f.leaderChangedAt) >= searchEvery
	searching := f.cutOff()
	for _, m := range f.others() {
		if f.Leader.IsSelf {
			want(askStatus, m.URL)
		}
		// If neither the leader's API nor its Raft address answers, find out whether the other voters could replace it.
		if m.Voter && m.ID != f.Leader.ID && f.missesBothPorts() {
			want(probeVoter, m.ID)
		}
		// A member is Missing if it doesn't answer this leader, or was last found at another Raft address.
		if leaderless || m.Missing {
			want(locateMember, m.ID)
			searching = true
		}
	}
	if searching {
		for _, url := range urls() {
			want(askStatus, url)
			if s := f.statusCheck(url).status; s.ClusterID == f.ClusterID && f.cutOff() {
				// Also ask at the URL that this peer gives for the leader.
				want(askStatus, s.LeaderURL)
			}
		}
	}
	if f.cutOff() {
		want(tryDetour, f.detourCandidates()...)
	}
	return wanted
}

// others returns the members other than this node.
func (v View) others() []Member {
	return slices.DeleteFunc(slices.Clone(v.Members), func(m Member) bool { return m.ID == v.ID })
}

// perform runs one check.
func (m *Monitor) perform(ctx context.Context, f *findings, c check) (o outcome) {
	switch c.kind {
	case askStatus:
		o.status, o.err = m.cfg.Client.Status(ctx, c.target)
		if o.err == nil && c.target == f.Leader.URL && !f.couldBeLeader(o.status) {
			// Another node answers at the leader's URL. The connection may stem from an outdated DNS answer.
			m.cfg.Client.dropConnections(hostOf(c.target))
			o.err = fmt.Errorf("node %s answers there", o.status.Name)
		}
	case tryDetour:
		o.route, o.err = m.tryDetour(ctx, f, c.target)
	case probeLeader:
		o.err = m.cfg.Probe(ctx, f.Leader.ID, c.target)
	case probeVoter:
		voter, _ := f.member(c.target)
		o.err = m.cfg.ProbeVoter(ctx, voter.ID, voter.RaftAddr)
	case locateMember:
		// Locate searches for the member's Raft address. Give it those that the member's APIs report.
		var advertised []string
		for _, url := range f.answeringURLsOf(c.target) {
			advertised = append(advertised, f.statusCheck(url).status.RaftAddr)
		}
		o.err = m.cfg.Locate(ctx, c.target, advertised)
	}
	return o
}

// couldBeLeader reports whether the node with status s could be the leader: it belongs to this cluster, and has the
// leader's id if Raft knows a leader.
func (f *findings) couldBeLeader(s Status) bool {
	return s.ClusterID == f.ClusterID && (f.Leader.ID == "" || s.ID == f.Leader.ID)
}

// answeringURLsOf returns the URLs at which a node with this member id answers.
func (f *findings) answeringURLsOf(id string) []string {
	return slices.DeleteFunc(f.answeringURLs(), func(url string) bool { return f.statusCheck(url).status.ID != id })
}

// URLOf returns a URL at which the member's API answers, for use while there is no leader that could record it. It
// returns "" if there is a leader, or if no such URL is known.
func (m *Monitor) URLOf(id string) string {
	f := m.latest.Load()
	if urls := f.answeringURLsOf(id); f.Leader.ID == "" && len(urls) > 0 {
		return urls[0]
	}
	return ""
}
