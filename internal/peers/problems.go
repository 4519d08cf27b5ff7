package peers

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file turns a Monitor's findings into "problems": messages that tell the operator why the cluster has no leader,
// and what to do about it.

// ErrStaleCopy is wrapped in the error of Config.Locate, the search for a member's Raft address. It means that the only
// process with the member's id lacks entries that the member had, so it must be running on an outdated copy of the
// member's data.
var ErrStaleCopy = errors.New("a stale copy of its data")

// Settings are the node's own settings that the messages of Problems refer to.
type Settings struct {
	Peers         []string // --peers
	URL, RaftAddr string   // the addresses that this node advertises
	// ElectionTime is how long a reachable majority may be without a leader before that is a problem.
	ElectionTime time.Duration
}

// Problems returns messages that explain why no leader is elected, and what to do. It returns nil if there is a
// leader, or if an election can still be expected to succeed.
func (m *Monitor) Problems(own Settings) (problems []string) {
	f := m.latest.Load()
	if f.Leader.ID != "" || f.ClusterID == "" {
		return nil
	}
	voters, reached := f.countVoters()
	lacksMajority := reached <= voters/2 && voters > 0
	switch {
	case lacksMajority:
		if problems = f.emptiedProblems(voters); problems != nil {
			return problems // the messages below would wrongly advise starting or moving nodes that are running
		}
	case time.Since(f.leaderChangedAt) < own.ElectionTime: // an election may still succeed
		return nil
	case voters == 0:
		problems = append(problems, "no leader has sent this node the list of members yet. Check that the leader can reach its Raft address, "+own.RaftAddr)
	case len(f.reportedProblems()) > 0:
		problems = f.reportedProblems()
	default:
		problems = append(problems, fmt.Sprintf("this node reaches %d of %d voters, but hears of no leader. Check that they can reach its Raft address, %s, and read their logs", reached, voters, own.RaftAddr))
	}
	for _, member := range f.others() {
		if err := f.locateError(member); err != nil {
			problems = append(problems, f.memberProblem(member, err))
		}
	}
	for _, url := range own.Peers {
		if problem := f.peerProblem(f.statusCheck(strings.TrimSuffix(url, "/"))); problem != "" {
			problems = append(problems, "--peers has "+url+", which "+problem)
		}
	}
	if self, ok := f.member(f.ID); ok && self.RaftAddr != own.RaftAddr {
		problems = append(problems, fmt.Sprintf("this node has moved: its Raft address was %s, and is %s. The others need %s in their --peers", self.RaftAddr, own.RaftAddr, own.URL))
	}
	return problems
}

// reportedProblems returns the reasons that the other leaderless voters give for not leading.
func (f *findings) reportedProblems() (problems []string) {
	for _, m := range f.others() {
		urls := f.answeringURLsOf(m.ID)
		if !m.Voter || len(urls) == 0 || f.statusCheck(urls[0]).status.LeaderURL != "" {
			continue
		}
		var reported struct {
			Name, Problem string
			Unfit         bool                        // the node considers itself unfit to lead
			Condition     struct{ Problems []string } // what is wrong with its limits and files
		}
		// Document is the status as JSON. It has been decoded once before, so it is valid.
		_ = json.Unmarshal(f.statusCheck(urls[0]).status.Document, &reported)
		if reported.Unfit && reported.Problem == "" {
			reported.Problem = strings.Join(reported.Condition.Problems, "; ")
		}
		if reported.Problem != "" {
			problems = append(problems, reported.Name+" does not lead: "+reported.Problem)
		}
	}
	return problems
}

func (v View) member(id string) (Member, bool) {
	i := slices.IndexFunc(v.Members, func(m Member) bool { return m.ID == id })
	if i < 0 {
		return Member{}, false
	}
	return v.Members[i], true
}

// locateError returns why m could not be reached over Raft. It is nil if m was reached, or has not been checked.
func (f *findings) locateError(m Member) error { return f.results[check{locateMember, m.ID}].err }

// countVoters returns the number of voters, and how many of them are not known to be unreachable over Raft.
func (f *findings) countVoters() (voters, reached int) {
	for _, m := range f.Members {
		if !m.Voter {
			continue
		}
		voters++
		if f.locateError(m) == nil {
			reached++
		}
	}
	return voters, reached
}

// emptiedProblems returns advice on recovery if so many voters run with an empty data directory that the remaining
// ones are no majority. Otherwise it returns nil.
func (f *findings) emptiedProblems(voters int) []string {
	var names []string
	for _, m := range f.others() {
		if name, emptied := f.emptyNodeFor(m); emptied && m.Voter && f.locateError(m) != nil {
			names = append(names, name)
		}
	}
	if voters-len(names) > voters/2 {
		return nil
	}
	return []string{fmt.Sprintf("%d of %d voters run without their data (%s), so no leader can be elected. Keep this node's data. "+
		"If those nodes have moved, or their disks are not mounted, give them their data back. If it is lost for good, follow docs/operations/recovery.md: "+
		"writes that the surviving node doesn't have are lost, and all leases end", len(names), voters, strings.Join(names, ", "))}
}

// emptyNodeFor looks for a node that seems to be m with an emptied data directory: it has m's name or Raft address,
// but belongs to no cluster. A node that still has m's id doesn't count: it has lost no data, and just has yet to
// enter a newly formed cluster.
func (f *findings) emptyNodeFor(m Member) (name string, found bool) {
	for c, r := range f.results {
		answersWithoutCluster := c.kind == askStatus && r.ok() && r.status.ClusterID == ""
		if answersWithoutCluster && r.status.ID != m.ID && (r.status.Name == m.Name || r.status.RaftAddr == m.RaftAddr) {
			return r.status.Name, true
		}
	}
	return "", false
}

// memberProblem returns the message for a member that can't be reached over Raft. err is its locateError.
func (f *findings) memberProblem(m Member, err error) string {
	urls := f.answeringURLsOf(m.ID)
	if len(urls) > 0 {
		m.Name = f.statusCheck(urls[0]).status.Name
	}
	switch {
	case f.replacedProblem(m) != "": // m has stopped, because a recovery has replaced this cluster
		return f.replacedProblem(m)
	case len(urls) == 0 && f.otherClusterAt(m) != "": // a node of another cluster has m's address
		return m.Name + ": " + f.otherClusterAt(m)
	case errors.Is(err, ErrStaleCopy):
		return fmt.Sprintf("%s does not answer at its recorded Raft address %s, and %v. Bring back the real %s, or enough other members", m.Name, m.RaftAddr, err, m.Name)
	case len(urls) > 0:
		return fmt.Sprintf("%s answers at %s, but not at its Raft address %s (%v). Check its --advertise-raft, its Raft certificate and the firewall", m.Name, urls[0], f.statusCheck(urls[0]).status.RaftAddr, err)
	}
	return fmt.Sprintf("%s does not answer at its recorded Raft address %s (%v), nor at any URL in --peers. If it is down, start it. If it has moved, restart this node with all new URLs in --peers", m.Name, m.RaftAddr, err)
}

// peerProblem explains why a URL in --peers leads to no member, given the result of asking it for its status. It
// returns "" if a member answers there, or if there is no result yet.
func (f *findings) peerProblem(r result) string {
	_, isMember := f.member(r.status.ID)
	switch {
	case r.err != nil:
		return fmt.Sprintf("cannot be asked (%v)", r.err)
	case r.lastFinishedAt.IsZero(), isMember && !r.status.Removed: // no result yet, or a current member answers
		return ""
	case r.status.ClusterID == "":
		return fmt.Sprintf("is node %s with an empty data directory. If it has moved, its data has to move with it", r.status.Name)
	case r.status.ClusterID != f.ClusterID:
		return fmt.Sprintf("is node %s of another cluster, %s", r.status.Name, r.status.ClusterID)
	}
	return fmt.Sprintf("is node %s, and no member as far as this node knows", r.status.Name)
}
