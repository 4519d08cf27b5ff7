package cluster

import (
	"context"
	"math"
	"slices"
	"time"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/logpace"
	"fencepost/internal/peers"
)

const (
	// problemsCheckEvery is how often a node checks whether it lacks a leader, or has a wrong clock.
	problemsCheckEvery = 250 * time.Millisecond
	// Elections may take a while, so having no leader although a majority can be reached is not a problem at first.
	// It becomes one after leaderlessTimeouts election timeouts, or after minLeaderlessTime if that is longer.
	leaderlessTimeouts = 10
	minLeaderlessTime  = 10 * time.Second
)

// Problems returns human-readable explanations, with advice, of why this node has no cluster or no leader. It
// returns none while an election can still be expected to succeed. On a leader, it names the nodes that were
// refused as too old.
func (n *Node) Problems() []string {
	return slices.Concat(n.report.startProblems(), n.report.electionProblems(), n.members.tooOld.problems(n.life.Member()))
}

// electionProblems explains why this member has no leader. It uses the findings of the peer monitor, which checks in
// the background whether the other nodes can be reached.
func (rp *reporter) electionProblems() []string {
	mb := rp.life.Member()
	isCopy := rp.copies.Abstains() != nil // the status already reports that, in Member.Problem
	if isCopy || mb == nil || rp.life.KnowsLeader() || rp.life.Stopped() {
		return nil
	}
	// electionTime is how long the monitor lets elections fail before it reports that as a problem.
	electionTime := max(minLeaderlessTime, leaderlessTimeouts*rp.cfg.Election)
	// If this node may not stand for election, or can't append to its log, that fault explains why it does not win.
	if rp.rule.Verdict().WhyNotStand != "" || rp.rule.AppendProblem() != "" {
		const never = math.MaxInt64
		electionTime = never
	}
	return rp.monitor.Problems(peers.Settings{
		Peers: rp.cfg.Peers, URL: rp.cfg.httpURL(), RaftAddr: rp.cfg.advertiseRaft(),
		ElectionTime: electionTime,
	})
}

// logElectionProblems runs until ctx is done. It logs why there is no leader, once that has lasted for
// a few seconds.
func (rp *reporter) logElectionProblems(ctx context.Context) {
	log := logpace.QuietProblems()
	for await.Sleep(ctx, problemsCheckEvery) {
		if rp.life.KnowsLeader() {
			log = logpace.QuietProblems() // restart the quiet period
		}
		if problems := rp.electionProblems(); log.Due(problems) {
			for _, problem := range problems {
				rp.cfg.Logger.Warn("no leader", "problem", problem)
			}
		}
	}
}
