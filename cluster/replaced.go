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
	"fencepost/cluster/recovery"
	"fencepost/internal/peers"
)

// A recovery makes a new cluster of one member, but the other members may come back and serve, too.
// So a recovered node says in its PeerStatus which member of which cluster it was. A voter of that cluster
// stops serving when it gets this answer from that member's recorded address.
//
// The address is what tells a recovery from a drill, which recovers a copy elsewhere. Nothing is
// stored, so a restarted node serves until it gets the answer again.

// maxReportBytes is far more than recovery.json ever has.
const maxReportBytes = 1 << 20

// replacedError says that a recovery has replaced this node's cluster. It wraps ErrNoLeader.
type replacedError struct {
	node, member string // names: of this node, and of the one that was recovered
	cluster      string // the id of the new cluster
	url          string // where the recovered node answers
}

func (e *replacedError) Error() string {
	return fmt.Sprintf("node %s has stopped serving, because a recovery has replaced its cluster: %.64s at %s now belongs to cluster %.64s. "+
		"Don't restart %[1]s, and keep its data, which may have writes that the new cluster lacks. See %[5]s",
		e.node, e.member, e.url, e.cluster, peers.OldNodesPage)
}

func (e *replacedError) Unwrap() error { return ErrNoLeader }

// recoveredFrom returns the cluster and the member that a recovery has made this node of, or nothing.
// A node that knew of its removal has replaced nothing: its cluster went on without it.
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
	isLeftOver := report.ClusterID != id.ClusterID || report.ID != id.ID // from an earlier identity
	if isLeftOver || report.Removed {
		return "", ""
	}
	return report.FormerClusterID, report.FormerID
}

// recoveryReport is the content of recovery.json.
type recoveryReport struct {
	recovery.Report
	Removed bool `json:"removed"` // absent up to version 0.10.0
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

// stopServingIfReplaced looks for proof of a recovery in the answer from a URL. It does not block.
func (rp *reporter) stopServingIfReplaced(url string, answer peers.Status) {
	id := rp.identity.get()
	mb := rp.life.member.Load()
	if mb == nil || rp.life.stopped() || answer.FormerClusterID != id.ClusterID {
		return
	}
	// A joining node passes through member lists of the past. It can't lead without a vote, so it may wait.
	// This check comes first, so that the next one sees no older list.
	if !mb.votes(id.ID) {
		return
	}
	if !rp.isAtFormerAddress(mb, strings.TrimSuffix(url, "/"), answer) {
		return
	}
	why := &replacedError{node: id.Name, member: answer.Name, cluster: answer.ClusterID, url: url}
	rp.life.replaced.CompareAndSwap(nil, why)
	rp.life.stopServing()
}

// isAtFormerAddress reports whether a recovered node answers at the recorded address of the member that it was.
func (rp *reporter) isAtFormerAddress(mb *member, url string, answer peers.Status) bool {
	server, isMember := mb.server(answer.FormerID)
	if !isMember {
		return false
	}
	if rp.caughtUp() {
		if recorded := rp.recordedURL(answer.FormerID); recorded != "" { // a new cluster has none yet
			return url == recorded
		}
	}
	// After a restart the state has no records, or those of an old snapshot. Raft's configuration has the
	// member's latest Raft address, and the data directory has the latest URLs, though without ids.
	if answer.RaftAddr != string(server.Address) {
		return false
	}
	known := rp.cfg.knownURLs(rp.identity.get())
	if len(known) < len(mb.configuration().Servers)-1 { // it was killed before it could store them all
		return url == rp.cfg.url(answer.HTTPAddr)
	}
	return slices.Contains(known, url)
}

// stopRaftIfReplaced waits for proof of a recovery, and then stops Raft, so that the node neither votes nor
// changes its data. The process keeps running, to tell why.
func (n *Node) stopRaftIfReplaced(ctx context.Context, mb *member) {
	<-ctx.Done()
	why := n.life.replaced.Load()
	if why == nil {
		return
	}
	n.cfg.Logger.Error(why.Error())
	n.machine.Feed.End(why)
	if err := mb.raft.Shutdown().Error(); err != nil {
		n.cfg.Logger.Error("stopping Raft failed", "error", err)
	}
}

// otherClusterProblem explains a member whose recorded address belongs to another cluster; "": it doesn't.
// answer is from that address, or zero.
func (ro *roster) otherClusterProblem(id string, answer PeerStatus) string {
	if ro.life.stopped() { // the advice is for a cluster that goes on
		return ""
	}
	if answer.ClusterID != "" && answer.ClusterID != ro.identity.get().ClusterID {
		return peers.OtherClusterProblem(answer.Name, answer.ClusterID)
	}
	return ro.report.monitor.OtherCluster(id)
}
