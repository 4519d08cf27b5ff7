package peers

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

// A check is one question that a Monitor repeats.
type check struct {
	kind   checkKind
	target string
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
	status Status // of askStatus
	route  Route  // of tryDetour
}

// A result is the latest outcome of a check.
type result struct {
	outcome
	run          uint64    // that is under way; 0: none
	firstBegan   time.Time // of its first run
	ended        time.Time // zero: there is no outcome yet
	failingSince time.Time // the end of the first of the failures in a row
	hasWorked    bool
}

func (r result) started(run uint64) result {
	r.run = run
	if r.firstBegan.IsZero() {
		r.firstBegan = time.Now()
	}
	return r
}

func (r result) finished(o outcome) result {
	r.ended = time.Now()
	if r.err == nil {
		r.failingSince = r.ended
	}
	r.outcome = o
	r.run = 0
	r.hasWorked = r.hasWorked || o.err == nil
	return r
}

func (r result) ok() bool { return !r.ended.IsZero() && r.err == nil }

// at returns what is known of the API at a URL.
func (f *findings) at(url string) result { return f.results[check{askStatus, url}] }

// answering returns the URLs at which nodes of this cluster answer, in order.
func (f *findings) answering() (urls []string) {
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
	return !f.Leader.IsSelf && (f.Leader.URL == "" || f.at(f.Leader.URL).err != nil)
}

// plan forgets the checks that are no longer wanted, and returns those that are due.
func (f *findings) plan(urls func() []string, hurry bool) (due []check) {
	wanted := f.wanted(urls)
	maps.DeleteFunc(f.results, func(c check, _ result) bool { return !wanted[c] })
	pause := checkEvery
	if f.cutOff() {
		pause = searchEvery
	} else if hurry {
		pause = 0
	}
	for c := range wanted {
		if r := f.results[c]; r.run == 0 && time.Since(r.ended) >= pause {
			due = append(due, c)
		}
	}
	return due
}

// wanted returns the checks that this node needs now. While all is well, a follower checks only its
// leader, and the leader its followers. Otherwise a node asks every API that it has heard of.
func (f *findings) wanted(urls func() []string) map[check]bool {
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
	// By then an ordinary election may be over, and the APIs have told their Raft addresses.
	leaderless := f.Leader.ID == "" && time.Since(f.since) >= searchEvery
	searching := f.cutOff()
	for _, m := range f.others() {
		if f.Leader.IsSelf {
			want(askStatus, m.URL)
		}
		if m.Voter && m.ID != f.Leader.ID && f.missesBothPorts() {
			want(probeVoter, m.ID)
		}
		if leaderless || m.Missing {
			want(locateMember, m.ID)
			searching = true
		}
	}
	if searching {
		for _, url := range urls() {
			want(askStatus, url)
			if s := f.at(url).status; s.ClusterID == f.ClusterID && f.cutOff() {
				want(askStatus, s.LeaderURL)
			}
		}
	}
	if f.cutOff() {
		want(tryDetour, f.detourCandidates()...)
	}
	return wanted
}

func (v View) others() []Member {
	return slices.DeleteFunc(slices.Clone(v.Members), func(m Member) bool { return m.ID == v.ID })
}

func (m *Monitor) perform(ctx context.Context, f *findings, c check) (o outcome) {
	switch c.kind {
	case askStatus:
		o.status, o.err = m.cfg.Client.Status(ctx, c.target)
		if o.err == nil && c.target == f.Leader.URL && !f.isLeader(o.status) {
			m.cfg.Client.redial(hostOf(c.target))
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
		var advertised []string
		for _, url := range f.urlsOf(c.target) {
			advertised = append(advertised, f.at(url).status.RaftAddr)
		}
		o.err = m.cfg.Locate(ctx, c.target, advertised)
	}
	return o
}

// isLeader is false for a node that can't be the leader which Raft knows.
func (f *findings) isLeader(s Status) bool {
	return s.ClusterID == f.ClusterID && (f.Leader.ID == "" || s.ID == f.Leader.ID)
}

// urlsOf returns where APIs with a member's id answer.
func (f *findings) urlsOf(id string) []string {
	return slices.DeleteFunc(f.answering(), func(url string) bool { return f.at(url).status.ID != id })
}

// URLOf returns where a member's API answers while there is no leader to record it; "": unknown.
func (m *Monitor) URLOf(id string) string {
	f := m.latest.Load()
	if urls := f.urlsOf(id); f.Leader.ID == "" && len(urls) > 0 {
		return urls[0]
	}
	return ""
}
