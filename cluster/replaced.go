package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/recovery"
	"fencepost/internal/peers"
)

// A recovery makes a new cluster from the data directory of one member. The other members of the old cluster may come
// back and form a majority, so that two clusters would serve. This file stops the old members.
//
// A recovered node reports its former cluster id and member id in its PeerStatus. A voter of the old cluster stops
// serving when it gets such an answer from that member's recorded address. The address matters, because an operator
// may practise a recovery on a copy elsewhere, which must not stop the real cluster.
//
// The finding is not stored, so a restarted node serves until it gets the answer again.

// maxReportBytes limits the size of recovery.json, the report that a recovery leaves in the data directory. Real
// reports are far smaller.
const maxReportBytes = 1 << 20

// replacedError means that a recovery has replaced this node's cluster. It wraps ErrNoLeader.
type replacedError struct {
	node, member string // the names of this node, and of the recovered one
	cluster      string // the id of the new cluster
	url          string // where the recovered node answers
}

func (e *replacedError) Error() string {
	return fmt.Sprintf("node %s has stopped serving, because a recovery has replaced its cluster: %.64s at %s now belongs to cluster %.64s. "+
		"Don't restart %[1]s, and keep its data, which may have writes that the new cluster lacks. See %[5]s",
		e.node, e.member, e.url, e.cluster, peers.OldNodesPage)
}

func (e *replacedError) Unwrap() error { return ErrNoLeader }

// recoveredFrom returns the cluster id and member id that this node had before a recovery. It returns empty strings
// if the node was not recovered. It also does so if the node was recovered from a member that knew that it had been
// removed. The old cluster went on without that member, and so has not been replaced.
func recoveredFrom(dir *datadir.Dir, id datadir.Identity, log hclog.Logger) (clusterID, memberID string) {
	path := dir.File("recovery.json")
	if _, err := os.Lstat(path); errors.Is(err, os.ErrNotExist) {
		return "", ""
	}
	report, err := readRecoveryReport(path)
	if err != nil {
		log.Warn("the report of a recovery can't be read, so the nodes of the old cluster won't stop by themselves. "+
			"Make sure that they are stopped or emptied, and then delete the file", "file", path, "error", err)
		return "", ""
	}
	isLeftOver := report.ClusterID != id.ClusterID || report.ID != id.ID // the report belongs to an earlier identity
	if isLeftOver || report.Removed {
		return "", ""
	}
	return report.FormerClusterID, report.FormerID
}

// recoveryReport is the content of recovery.json.
type recoveryReport struct {
	recovery.Report
	Removed bool `json:"removed"` // the node knew that it had been removed; versions up to 0.10.0 don't write this
}

func readRecoveryReport(path string) (report recoveryReport, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return report, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxReportBytes {
		return report, errors.New("it is not a regular file, or is too large")
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return report, err
	}
	if err := json.Unmarshal(content, &report); err != nil {
		return report, err
	}
	if slices.Contains([]string{report.ClusterID, report.ID, report.FormerClusterID, report.FormerID}, "") {
		return report, errors.New("an id is missing")
	}
	return report, nil
}

// stopServingIfReplaced is called with each status that this node fetches from a peer at url. If the answer
// proves that a recovery has replaced this node's cluster, it makes the node stop serving. It does not block.
func (f *facts) stopServingIfReplaced(url string, answer peers.Status) {
	id := f.identity.Get()
	mb := f.life.Member()
	if mb == nil || f.life.Stopped() || answer.FormerClusterID != id.ClusterID {
		return
	}
	// Only a voter stops. A joining node replays outdated member lists, against which the address can't be checked.
	// It can't lead without a vote, so it is safe to wait until it has one. The vote is checked before the address,
	// so that isAtFormerAddress sees a member list that is at least as new as the one with the vote.
	if !mb.Votes(id.ID) {
		return
	}
	if !f.isAtFormerAddress(mb, strings.TrimSuffix(url, "/"), answer) {
		return
	}
	why := &replacedError{node: id.Name, member: answer.Name, cluster: answer.ClusterID, url: url}
	f.life.MarkReplaced(why) // cancels life.Serving, which wakes stopRaftIfReplaced
}

// isAtFormerAddress reports whether the recovered node that gave answer at url is at the recorded address of the
// member that it used to be.
func (f *facts) isAtFormerAddress(mb *lifecycle.Member, url string, answer peers.Status) bool {
	server, isMember := mb.Server(answer.FormerID)
	if !isMember {
		return false
	}
	if f.caughtUp() { // the node has replayed its log since its start, so its member records are current
		if recorded := f.recordedURL(answer.FormerID); recorded != "" { // a newly formed cluster has no records yet
			return url == recorded
		}
	}
	// After a restart, the state has no member records, or only those of an old snapshot. Use two other sources
	// instead: Raft's configuration has the member's latest Raft address, and the data directory has the members'
	// latest URLs, though without their ids.
	if answer.RaftAddr != string(server.Address) {
		return false
	}
	known := f.cfg.knownURLs(f.identity.Get())
	// If this node was killed before it could store all other members' URLs, only require that the answer came from
	// the URL that the recovered node advertises.
	if len(known) < len(mb.Configuration().Servers)-1 {
		return url == f.cfg.url(answer.HTTPAddr)
	}
	return slices.Contains(known, url)
}

// stopRaftIfReplaced waits until ctx, which is life.Serving, is done. If the cause is a recovery, it stops Raft,
// so that the node neither votes nor changes its data. The process keeps running, so that it can report the
// reason.
func (n *Node) stopRaftIfReplaced(ctx context.Context, mb *lifecycle.Member) {
	<-ctx.Done()
	why := n.life.Replaced()
	if why == nil {
		return
	}
	n.cfg.Logger.Error(why.Error())
	n.machine.Feed.End(why) // closes all watches
	if err := mb.Raft.Shutdown().Error(); err != nil {
		n.cfg.Logger.Error("stopping Raft failed", "error", err)
	}
}

// otherClusterProblem returns a warning for the status if a node of another cluster answers at the recorded address
// of the member with this id, and "" otherwise. answer is the status from that address, or zero if there was none.
func (ro *roster) otherClusterProblem(id string, answer PeerStatus) string {
	if ro.life.Stopped() { // the advice applies only to a cluster that is still in service
		return ""
	}
	if answer.ClusterID != "" && answer.ClusterID != ro.identity.Get().ClusterID {
		return peers.OtherClusterProblem(answer.Name, answer.ClusterID)
	}
	return ro.report.monitor.OtherCluster(id) // the same finding from the background checks, or ""
}
