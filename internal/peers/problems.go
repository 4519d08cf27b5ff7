package peers

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// ErrStaleCopy is wrapped by Config.Locate if the only process with a member's id lacks entries that the member had.
var ErrStaleCopy = errors.New("a stale copy of its data")

// Settings are those of a node that its problems refer to.
type Settings struct {
	Peers         []string // --peers
	URL, RaftAddr string   // as advertised
	// ElectionTime is how long a reachable majority may be without a leader before that is a problem.
	ElectionTime time.Duration
}

// Problems says why no leader is elected, and what to do. It says nothing while an election can be expected.
func (m *Monitor) Problems(own Settings) (problems []string) {
	f := m.latest.Load()
	if f.Leader.ID != "" || f.ClusterID == "" {
		return nil
	}
	voters, reached := f.countVoters()
	switch {
	case reached <= voters/2 && voters > 0:
		if problems = f.emptiedProblems(voters); problems != nil {
			return problems // the other advice would be to start or move nodes that run
		}
	case time.Since(f.since) < own.ElectionTime:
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
		if problem := f.peerProblem(f.at(strings.TrimSuffix(url, "/"))); problem != "" {
			problems = append(problems, "--peers has "+url+", which "+problem)
		}
	}
	if self, ok := f.member(f.ID); ok && self.RaftAddr != own.RaftAddr {
		problems = append(problems, fmt.Sprintf("this node has moved: its Raft address was %s, and is %s. The others need %s in their --peers", self.RaftAddr, own.RaftAddr, own.URL))
	}
	return problems
}

// reportedProblems are what the other voters without a leader say of themselves.
func (f *findings) reportedProblems() (problems []string) {
	for _, m := range f.others() {
		urls := f.urlsOf(m.ID)
		if !m.Voter || len(urls) == 0 || f.at(urls[0]).status.LeaderURL != "" {
			continue
		}
		var said struct {
			Name, Problem string
			Unfit         bool
			Condition     struct{ Problems []string }
		}
		_ = json.Unmarshal(f.at(urls[0]).status.Document, &said) // it has been decoded before
		if said.Unfit && said.Problem == "" {
			said.Problem = strings.Join(said.Condition.Problems, "; ")
		}
		if said.Problem != "" {
			problems = append(problems, said.Name+" does not lead: "+said.Problem)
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

func (f *findings) locateError(m Member) error { return f.results[check{locateMember, m.ID}].err }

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

// emptiedProblems points to recovery if so many voters run without their data that the others are no majority.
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

// emptyNodeFor finds a node without a cluster that has a member's name or Raft address.
// One that also has its id has lost nothing: it has yet to enter a new cluster.
func (f *findings) emptyNodeFor(m Member) (name string, found bool) {
	for c, r := range f.results {
		isEmpty := c.kind == askStatus && r.ok() && r.status.ClusterID == ""
		if isEmpty && r.status.ID != m.ID && (r.status.Name == m.Name || r.status.RaftAddr == m.RaftAddr) {
			return r.status.Name, true
		}
	}
	return "", false
}

// memberProblem explains a member that does not answer Raft.
func (f *findings) memberProblem(m Member, err error) string {
	urls := f.urlsOf(m.ID)
	if len(urls) > 0 {
		m.Name = f.at(urls[0]).status.Name
	}
	switch {
	case f.replacedProblem(m) != "":
		return f.replacedProblem(m)
	case len(urls) == 0 && f.otherClusterAt(m) != "":
		return m.Name + ": " + f.otherClusterAt(m)
	case errors.Is(err, ErrStaleCopy):
		return fmt.Sprintf("%s does not answer at its recorded Raft address %s, and %v. Bring back the real %s, or enough other members", m.Name, m.RaftAddr, err, m.Name)
	case len(urls) > 0:
		return fmt.Sprintf("%s answers at %s, but not at its Raft address %s (%v). Check its --advertise-raft, its Raft certificate and the firewall", m.Name, urls[0], f.at(urls[0]).status.RaftAddr, err)
	}
	return fmt.Sprintf("%s does not answer at its recorded Raft address %s (%v), nor at any URL in --peers. If it is down, start it. If it has moved, restart this node with all new URLs in --peers", m.Name, m.RaftAddr, err)
}

// peerProblem says why a peer leads to no member; "": it does, or has not been asked.
func (f *findings) peerProblem(r result) string {
	_, member := f.member(r.status.ID)
	switch {
	case r.err != nil:
		return fmt.Sprintf("cannot be asked (%v)", r.err)
	case r.ended.IsZero(), member && !r.status.Removed:
		return ""
	case r.status.ClusterID == "":
		return fmt.Sprintf("is node %s with an empty data directory. If it has moved, its data has to move with it", r.status.Name)
	case r.status.ClusterID != f.ClusterID:
		return fmt.Sprintf("is node %s of another cluster, %s", r.status.Name, r.status.ClusterID)
	}
	return fmt.Sprintf("is node %s, and no member as far as this node knows", r.status.Name)
}
