package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/machine"
)

const (
	// reachLook is how often a node looks whether there is anything to check. A check that has
	// failed is repeated every tendEvery.
	reachLook = 100 * time.Millisecond
	// unreachableAfter is how long an address must keep failing to count as wrong. A node that is
	// starting or busy misses an answer now and then.
	unreachableAfter = 2 * time.Second
)

// A LeaderCheck is what a follower has found at the recorded addresses of the leader of a term.
type LeaderCheck struct {
	Term      uint64 `json:"term"`
	HTTPAddr  string `json:"http_addr"`
	HTTPError string `json:"http_error,omitempty"` // "": the leader has answered there in this term
	RaftError string `json:"raft_error,omitempty"`
}

// leaderSighting is a follower's check in full.
type leaderSighting struct {
	LeaderCheck
	leader  string    // id
	began   time.Time // of the first check of this leader at this address
	url     string    // at which its API answers instead; "": none is known, or none is needed
	certain bool      // it has succeeded, or failed for long enough
}

// addressFault says why the others can't use this node's addresses.
type addressFault struct {
	why         string
	since, last time.Time // when it was first and last seen
}

// addresses is what a node knows about its own addresses and the leader's.
type addresses struct {
	leader     atomic.Pointer[leaderSighting] // nil: never checked
	unrecorded atomic.Pointer[addressFault]   // why this node's record is refused; nil: it isn't
	unreached  atomic.Pointer[string]         // why no follower reaches this leader; nil: one does, or none has said
}

// noteRefusal notes why this node's addresses were not recorded.
func (a *addresses) noteRefusal(why string) {
	fault := &addressFault{why, time.Now(), time.Now()}
	if before := a.unrecorded.Load(); before != nil {
		fault.since = before.since
	}
	a.unrecorded.Store(fault)
}

// refusal is why this node's addresses keep being refused; "": they aren't.
func (a *addresses) refusal() string {
	if fault := a.unrecorded.Load(); fault != nil && fault.last.Sub(fault.since) >= unreachableAfter {
		return fault.why
	}
	return ""
}

// problem is what is wrong with this node's addresses; "": nothing is known to be.
func (a *addresses) problem() string {
	if why := a.unreached.Load(); why != nil {
		return *why
	}
	return a.refusal()
}

// leaderURL is where the API of a leader with this record answers instead; "": use the record.
func (a *addresses) leaderURL(id string, term uint64, recorded string) string {
	if s := a.leader.Load(); s != nil && s.leader == id && s.Term == term && s.HTTPAddr == recorded {
		return s.url
	}
	return ""
}

// verdict is the last check of a leader, once it is certain; otherwise nil.
func (a *addresses) verdict() *LeaderCheck {
	if s := a.leader.Load(); s != nil && s.certain {
		return &s.LeaderCheck
	}
	return nil
}

// reachability makes sure that the followers can reach their leader. Raft's leader only calls out, so
// a node with a wrong address wins elections like any other, and nobody can forward requests to it.
//
// In each term, a follower checks the leader's addresses until they have worked once. Meanwhile it
// forwards to any URL at which the leader answers. A leader that nobody reaches hands over.
type reachability struct {
	cfg       *Config
	identity  *identity
	life      *lifecycle
	machine   *machine.Machine
	peers     *peers
	addresses *addresses
	copies    *copyGuard
	transfers *transfers
	urls      func() []string // of all APIs that this node has heard of
}

func (r *reachability) run(ctx context.Context, mb *member) {
	var confirmed uint64 // the last term in which a follower has reached this leader
	for pause := reachLook; await.Sleep(ctx, pause) && !r.life.removed.Load(); {
		term := mb.raft.CurrentTerm()
		settled := true
		if mb.leads(term) {
			settled = r.tendOwn(ctx, mb, term, &confirmed)
		} else {
			r.addresses.unreached.Store(nil)
			settled = r.checkLeader(ctx, mb, term)
		}
		pause = reachLook
		if !settled {
			pause = tendEvery / 2
		}
	}
}

// checkLeader is a follower's part. It returns false if the check has to be repeated.
func (r *reachability) checkLeader(ctx context.Context, mb *member, term uint64) (settled bool) {
	_, leader := mb.raft.LeaderWithID()
	server, member := mb.server(string(leader))
	if !member {
		return true
	}
	next := &leaderSighting{leader: string(leader), began: time.Now()}
	next.Term, next.HTTPAddr = term, r.machine.Member(next.leader).GetHttpAddr()
	last := r.addresses.leader.Load()
	again := last != nil && last.leader == next.leader && last.Term == term && last.HTTPAddr == next.HTTPAddr
	if again {
		if last.HTTPError == "" && last.RaftError == "" {
			return true
		}
		next.began = last.began
	}
	if !again || last.HTTPError != "" {
		if err := r.answersAt(ctx, next.leader, next.HTTPAddr); err != nil {
			next.HTTPError = err.Error()
			next.url = r.searchAPI(ctx, next.leader)
		}
	}
	if !again || last.RaftError != "" {
		bounded, cancel := context.WithTimeout(ctx, askBound)
		defer cancel()
		if _, err := r.copies.probe(bounded, mb, server.ID, server.Address); err != nil {
			next.RaftError = fmt.Sprintf("%s (%v)", server.Address, err)
		}
	}
	settled = next.HTTPError == "" && next.RaftError == ""
	next.certain = settled || time.Since(next.began) >= unreachableAfter
	r.addresses.leader.Store(next)
	return settled
}

// answersAt checks that the API at a recorded address is this member's.
func (r *reachability) answersAt(ctx context.Context, id, address string) error {
	if address == "" {
		return errors.New("no address is recorded")
	}
	status, err := r.peers.ask(ctx, r.cfg.url(address))
	if err == nil && status.ID != id {
		return fmt.Errorf("node %s answers there", status.Name)
	}
	return err
}

// searchAPI returns a URL at which the leader answers; "": none.
func (r *reachability) searchAPI(ctx context.Context, id string) string {
	urls := r.urls()
	answers := r.peers.askEach(ctx, urls)
	for _, url := range urls {
		if a := answers[url]; a.err == nil && a.ID == id && a.LastContactMS == 0 { // a copy has had no contact
			return url
		}
	}
	return ""
}

// tendOwn is the leader's part. It returns false if it has to be repeated.
func (r *reachability) tendOwn(ctx context.Context, mb *member, term uint64, confirmed *uint64) (settled bool) {
	why := r.addresses.refusal()
	if why == "" && *confirmed != term {
		var reached bool
		if why, reached = r.askFollowers(ctx, mb, term); reached {
			*confirmed = term
		}
	}
	if why == "" {
		return *confirmed == term
	}
	if err := r.transfers.handOverToAny(ctx, mb); err == nil {
		r.cfg.Logger.Warn("this node has given leadership away", "why", why)
	}
	return false
}

// askFollowers returns why this leader should hand over, or that a follower has reached it at both
// addresses. A wrong Raft address is only reported: as a follower, this node would get no entries.
func (r *reachability) askFollowers(ctx context.Context, mb *member, term uint64) (handOver string, reached bool) {
	var urls []string
	for _, m := range r.machine.Members() {
		if m.Id != r.identity.get().ID {
			urls = append(urls, r.cfg.url(m.HttpAddr))
		}
	}
	var atAPI, atRaft bool // a follower has reached it there
	var noAPI, noRaft string
	for _, f := range r.peers.askEach(ctx, urls) {
		check := f.LeaderCheck
		if f.err != nil || check == nil || check.Term != term || check.HTTPAddr != r.cfg.HTTPAddr {
			continue
		}
		atAPI = atAPI || check.HTTPError == ""
		atRaft = atRaft || check.RaftError == ""
		noAPI = fmt.Sprintf("no follower reaches its API at %s (%s). Check its --advertise-http", check.HTTPAddr, check.HTTPError)
		noRaft = fmt.Sprintf("no follower reaches its Raft address %s. Check its --advertise-raft", check.RaftError)
	}
	switch {
	case noAPI != "" && !atAPI:
		r.addresses.unreached.Store(&noAPI)
		healthy := func(id raft.ServerID) bool { return mb.health.healthy(string(id)) }
		if !atRaft && mb.majorityWithout(r.identity.get().ID, healthy) == nil {
			return "", false // a successor would need this node's vote, and can't ask for it
		}
		return noAPI, false
	case noRaft != "" && !atRaft:
		r.addresses.unreached.Store(&noRaft)
		return "", false
	}
	r.addresses.unreached.Store(nil)
	return "", atAPI
}
