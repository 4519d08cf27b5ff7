// Package status describes a cluster for a person on call: its health, its nodes and its limits.
package status

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
)

// Print writes the output of 'fencepost cluster status': a summary of the health, warnings, and tables of the nodes
// and the limits.
func Print(w io.Writer, s *wire.Cluster) error {
	text, _ := Health(s)
	fmt.Fprintln(w, text)
	for _, line := range slices.Concat(statusWarnings(s), absentHints(s)) {
		fmt.Fprintln(w, display.Printable(line))
	}
	// Print no details if the answering node has no cluster yet, or if a recovery has replaced its cluster with a new
	// one. Such a replaced node reports the index 0, which would suggest that it has no data.
	if len(s.Nodes) == 0 || s.ReplacedBy != "" {
		return nil
	}
	fmt.Fprintf(w, "cluster %s, leader %s, term %d, index %d, floor %d\n\n", s.ClusterID, cmp.Or(s.Leader, "none"), s.Term, s.Index, s.Floor)
	// The cluster forgets a deleted key's watermark only once the floor has passed it. FloorLease is a lease whose old
	// token keeps the floor from rising.
	if f := s.FloorLease; f != nil {
		fmt.Fprintf(w, "lease %q, held since token %d, keeps %d watermarks of deleted keys: they take up room until it is released\n\n", f.Name, f.Token, f.Watermarks)
	}
	if others := otherPermissions(s); others != "" {
		fmt.Fprintf(w, "OTHER PERMISSIONS: the --auth-file of %s differs from the leader's: copy the right one to all nodes\n\n", others)
	}
	rows := [][]string{{"NODE", "ROLE", "STATE", "BEHIND", "LAST CONTACT", "HTTP", "RAFT", "VERSION"}}
	// n.Permissions is a digest of the node's permissions file, or "" if it has none or that is unknown.
	hasPermissions := slices.ContainsFunc(s.Nodes, func(n wire.Node) bool { return n.Permissions != "" })
	if hasPermissions {
		rows[0] = append(rows[0], "PERMISSIONS")
	}
	for _, n := range s.Nodes {
		behind, contact := "-", "-"
		// An AppliedIndex of 0 means unknown. s.Index is that of the answering node, and a node that is ahead of it
		// counts as 0 entries behind.
		if n.AppliedIndex > 0 {
			behind = entriesBehind(max(s.Index, n.AppliedIndex) - n.AppliedIndex)
		}
		if !n.Leader && showsSignOfLife(s, n) {
			contact = display.Millis(n.LastContactMS) + " ago"
		}
		row := []string{n.Name, n.Role, nodeState(s, n), behind, contact, n.HTTPAddr, n.RaftAddr, n.Version}
		if hasPermissions {
			row = append(row, cmp.Or(n.Permissions, "-"))
		}
		rows = append(rows, row)
	}
	if err := display.Table(w, rows...); err != nil {
		return err
	}
	return printLimits(w, s)
}

// ReplacedNotice returns a warning to print before a cluster's status. It is for the case that a recovery has made a
// new cluster, but one of the user's endpoints is still a node of the former cluster. old is that node's status.
func ReplacedNotice(old *wire.Cluster) string {
	notice := replacedHeading(old) + "\n"
	for _, problem := range old.Problems {
		notice += display.Printable("PROBLEM: "+problem+".") + "\n"
	}
	return notice + "\nThe new cluster:\n"
}

// ReplacedProblems returns the same warning as ReplacedNotice, as a list of problems for the JSON output.
func ReplacedProblems(old *wire.Cluster) []string {
	return append([]string{replacedHeading(old)}, old.Problems...)
}

func replacedHeading(old *wire.Cluster) string {
	return "REPLACED: some endpoints are nodes of the old cluster " + old.ClusterID
}

// AddProblems appends problems to s.Problems, and skips duplicates.
func AddProblems(s *wire.Cluster, problems []string) {
	for _, problem := range problems {
		if !slices.Contains(s.Problems, problem) {
			s.Problems = append(s.Problems, problem)
		}
	}
}

func HasLeaderAndQuorum(s *wire.Cluster) bool {
	_, quorum := Health(s)
	return quorum && s.Leader != ""
}

// otherPermissions names the nodes whose permissions differ from the leader's. That matters because a node with an
// outdated file still accepts revoked auth tokens.
func otherPermissions(s *wire.Cluster) string {
	var names []string
	i := slices.IndexFunc(s.Nodes, func(n wire.Node) bool { return n.Leader })
	for _, n := range s.Nodes {
		if i >= 0 && n.Permissions != s.Nodes[i].Permissions && showsSignOfLife(s, n) {
			names = append(names, n.Name)
		}
	}
	return strings.Join(names, ", ")
}

// entriesBehind describes a lag of n entries. The index of a new or restored cluster jumps by more than any real lag, so
// a huge n means that the node has not applied that jump yet.
func entriesBehind(n uint64) string {
	if n >= 1<<30 {
		return "far"
	}
	return fmt.Sprintf("%d entries", n)
}

func nodeState(s *wire.Cluster, n wire.Node) string {
	switch {
	case n.Leader && n.Healthy:
		return "leader"
	case n.Leader:
		return "leader, UNHEALTHY"
	case n.Healthy:
		return "ok"
	case showsSignOfLife(s, n): // it answers, but has lost contact with the leader, has not caught up, or should not lead
		return "NOT READY"
	}
	return "DOWN"
}

// showsSignOfLife reports whether a member has answered for the status. While a new cluster waits for a clock, no node
// has applied anything, so only the leader's limits show that it has answered.
func showsSignOfLife(s *wire.Cluster, n wire.Node) bool {
	reportsLimits := slices.ContainsFunc(s.Limits, func(l wire.Limit) bool { return l.Node == n.Name })
	return n.Healthy || n.AppliedIndex > 0 || n.LastContactMS > 0 || s.Index == 0 && reportsLimits
}

// Health returns a summary of the cluster's health, including how many more voters may fail, and reports whether a
// majority of the voters is healthy.
func Health(s *wire.Cluster) (text string, quorum bool) {
	if s.ReplacedBy != "" {
		return fmt.Sprintf("REPLACED: this node of cluster %s has stopped serving", s.ClusterID), false
	}
	if len(s.Nodes) == 0 && len(s.Problems) > 0 {
		return "STARTING: this node has no cluster yet", false
	}
	if len(s.Nodes) == 0 {
		return "STARTING: this node has no cluster yet; look again in a moment", false
	}
	var voters, healthyVoters, respondingVoters int
	var unhealthyMembers []string // including non-voters
	for _, n := range s.Nodes {
		if n.Role == wire.RoleVoter {
			voters++
			if n.Healthy {
				healthyVoters++
			}
			if showsSignOfLife(s, n) {
				respondingVoters++
			}
		}
		if !n.Healthy {
			unhealthyMembers = append(unhealthyMembers, n.Name)
		}
	}
	spareVoters := healthyVoters - (voters/2 + 1) // beyond a majority
	quorum = voters > 0 && spareVoters >= 0
	text = fmt.Sprintf("OK: %d of %d voters are up", healthyVoters, voters)
	majorityWithoutLeader := !quorum && s.Leader == "" && respondingVoters > voters/2
	switch withLeader := votersWithLeader(s); {
	case !quorum && withLeader > voters/2 && raftCertificateExpired(s):
		text = fmt.Sprintf("AT RISK: %d of %d voters still have a leader, but %d are ready. "+
			"Don't restart a node before you renew the Raft certificates: it could not reconnect", withLeader, voters, healthyVoters)
	case majorityWithoutLeader && len(s.Problems) > 0: // a problem may explain it
		text = fmt.Sprintf("NO LEADER: %d of %d voters answer, but elect none", respondingVoters, voters)
	case majorityWithoutLeader:
		text = fmt.Sprintf("NO LEADER: %d of %d voters answer. Look again in a moment: an election takes about a second", respondingVoters, voters)
	case !quorum:
		text = fmt.Sprintf("NO QUORUM: %d of %d voters are ready, %d answer", healthyVoters, voters, respondingVoters)
	case len(unhealthyMembers) > 0:
		text = fmt.Sprintf("DEGRADED: %d of %d voters are up, not %s", healthyVoters, voters, strings.Join(unhealthyMembers, ", "))
	case needsAttention(s):
		text = fmt.Sprintf("ATTENTION: %d of %d voters are up", healthyVoters, voters)
	}
	if spareVoters > 0 {
		text += fmt.Sprintf("; %d more may fail", spareVoters)
	}
	if spareVoters == 0 && quorum {
		text += "\nWARNING: one more failure loses the quorum, and nothing can be acquired, renewed or written"
	}
	return text, quorum
}

// needsAttention reports whether a cluster is not OK even if all its nodes are up: it has a problem, a file that a node
// could not reload, or a full limit.
func needsAttention(s *wire.Cluster) bool {
	return len(s.Problems) > 0 || len(s.RejectedFiles) > 0 || slices.ContainsFunc(s.Limits, func(l wire.Limit) bool { return l.Full })
}

// statusWarnings returns a line for each problem, for each file that a node could not reload, for each limit that is
// full or nearly so, and for each note.
func statusWarnings(s *wire.Cluster) (lines []string) {
	for _, problem := range s.Problems {
		lines = append(lines, "PROBLEM: "+problem+".")
	}
	for _, f := range s.RejectedFiles {
		flagsAndConsequence := map[string]string{
			"permissions": "--auth-file, so revoked tokens may still work",
			"http":        "--tls-cert, --tls-key, --tls-ca or --tls-client-ca, and keeps the old ones",
			"raft":        "--raft-tls-cert, --raft-tls-key or --raft-tls-ca, and keeps the old ones",
		}
		lines = append(lines, fmt.Sprintf("REJECTED FILE: %s cannot reload its %s: %s", f.Node, cmp.Or(flagsAndConsequence[f.Use], f.Use), cmp.Or(f.Reason, "its log says why")))
	}
	for _, l := range fullestLimits(s) {
		state := "NEARLY FULL"
		switch {
		case l.Full:
			state = "FULL"
		case usedPercent(l) < 80: // a limit gets a warning this early only to leave room for large Terraform states
			state = "FILLING UP"
		}
		by := ""
		if l.By != "" { // the limit applies to each lease, principal or client, and By is the one shown
			by = fmt.Sprintf(" by %q", l.By)
		}
		if l.Remedy != "" { // the server gives advice only for a limit that deserves a warning
			lines = append(lines, fmt.Sprintf("%s: %s on %s: %s of %s used%s. %s.", state, limitLabel(l), l.Node, amount(l.Used, l.Unit), amount(l.Max, l.Unit), by, l.Remedy))
		}
	}
	for _, note := range s.Notes {
		lines = append(lines, "NOTE: "+note+".")
	}
	return lines
}

// fullestLimits returns each limit once, as reported by the node on which it is fullest.
func fullestLimits(s *wire.Cluster) (list []wire.Limit) {
	for _, l := range s.Limits {
		switch i := slices.IndexFunc(list, func(o wire.Limit) bool { return o.Name == l.Name }); {
		case i < 0:
			list = append(list, l)
		case isFuller(l, list[i]):
			list[i] = l
		}
	}
	return list
}

func isFuller(a, b wire.Limit) bool {
	if a.Full != b.Full {
		return a.Full
	}
	return usedPercent(a) > usedPercent(b)
}

// limitLabel returns the flag that sets a limit. No flag sets the limit on Terraform states, so that one is shown by
// its name.
func limitLabel(l wire.Limit) string {
	if l.Name == wire.LimitTerraformState {
		return l.Name
	}
	return "--" + l.Name
}

func usedPercent(l wire.Limit) float64 { return 100 * float64(l.Used) / float64(max(l.Max, 1)) }

// amount formats a usage or a maximum: bytes with B or MiB, and anything else as a plain number.
func amount(n uint64, unit string) string {
	switch {
	case unit != "bytes":
		return fmt.Sprint(n)
	case n < 1<<20:
		return fmt.Sprintf("%d B", n)
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(n)/(1<<20)), ".0") + " MiB"
}

func printLimits(w io.Writer, s *wire.Cluster) error {
	if len(s.Limits) == 0 { // older nodes report none
		return nil
	}
	rows := [][]string{{"LIMIT", "USED", "REFUSES AT", "USE%"}}
	for _, l := range fullestLimits(s) {
		rows = append(rows, []string{limitLabel(l), amount(l.Used, l.Unit), amount(l.Max, l.Unit), fmt.Sprintf("%d%%", int(usedPercent(l)))})
	}
	fmt.Fprintln(w)
	return display.Table(w, rows...)
}
