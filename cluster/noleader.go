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
	// problemsLook is how often a node looks whether it has a leader, or a slow disk.
	problemsLook = 250 * time.Millisecond
	// electionsExpected is how many election timeouts may pass, and electionExpected how much time at
	// least, before a reachable majority without a leader is a problem.
	electionsExpected = 10
	electionExpected  = 10 * time.Second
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
	electionTime := max(electionExpected, electionsExpected*rp.cfg.Election)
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
	for await.Sleep(ctx, problemsLook) {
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
	said []string
	at   time.Time
}

func (l *problemLog) due(problems []string) bool {
	pause := problemsQuiet
	if slices.Equal(problems, l.said) {
		pause = problemsReminder
	}
	if len(problems) == 0 || time.Since(l.at) < pause {
		return false
	}
	l.said, l.at = problems, time.Now()
	return true
}
