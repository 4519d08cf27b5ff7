package cluster

import (
	"context"
	"math"
	"slices"
	"time"

	"fencepost/cluster/internal/await"
	"fencepost/internal/peers"
)

const (
	// problemsCheckEvery is how often a node checks whether it lacks a leader, or has a slow disk.
	problemsCheckEvery = 250 * time.Millisecond
	// Elections may take a while, so having no leader although a majority can be reached is not a problem at first.
	// It becomes one after leaderlessTimeouts election timeouts, or after minLeaderlessTime if that is longer.
	leaderlessTimeouts = 10
	minLeaderlessTime  = 10 * time.Second
	// problemsQuiet is how long the log keeps quiet about problems, and problemsReminder when it repeats them.
	problemsQuiet    = 3 * time.Second
	problemsReminder = 30 * time.Second
)

// Problems say, for people, why this node has no leader and what to do. There are none while
// it has one, or an election can be expected.
func (n *Node) Problems() []string {
	return slices.Concat(n.report.startProblems(), n.report.electionProblems(), n.members.tooOld.problems(n.life.member.Load()))
}

func (rp *reporter) electionProblems() []string {
	mb := rp.life.member.Load()
	isCopy := rp.copies.Abstains() != nil // Member.Problem says so
	if isCopy || mb == nil || rp.life.knowsLeader() || rp.life.stopped() {
		return nil
	}
	// electionTime is how long the monitor lets elections fail before it reports that as a problem.
	electionTime := max(minLeaderlessTime, leaderlessTimeouts*rp.cfg.Election)
	if rp.rule.verdict().notStand != "" || rp.rule.appendProblem() != "" {
		electionTime = math.MaxInt64 // its own problem explains why a reachable majority elects nobody
	}
	return rp.monitor.Problems(peers.Settings{
		Peers: rp.cfg.Peers, URL: rp.cfg.httpURL(), RaftAddr: rp.cfg.advertiseRaft(),
		ElectionTime: electionTime,
	})
}

// logElectionProblems logs why there is no leader, once that has lasted for a while.
func (rp *reporter) logElectionProblems(ctx context.Context) {
	log := problemLog{at: time.Now()}
	for await.Sleep(ctx, problemsCheckEvery) {
		if rp.life.knowsLeader() {
			log = problemLog{at: time.Now()}
		}
		if problems := rp.electionProblems(); log.due(problems) {
			for _, problem := range problems {
				rp.cfg.Logger.Warn("no leader", "problem", problem)
			}
		}
	}
}

// problemLog decides when problems are logged.
type problemLog struct {
	logged []string // the problems that were logged last
	at     time.Time
}

func (l *problemLog) due(problems []string) bool {
	pause := problemsQuiet
	if slices.Equal(problems, l.logged) {
		pause = problemsReminder
	}
	if len(problems) == 0 || time.Since(l.at) < pause {
		return false
	}
	l.logged, l.at = problems, time.Now()
	return true
}
