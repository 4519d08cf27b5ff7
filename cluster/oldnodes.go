package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/fsm/fsmpb"
	"fencepost/internal/peers"
)

const (
	// maxTooOld is how many refused nodes the status names at most.
	maxTooOld = 16
	// tooOldTTL is how long the status names a node after it was refused. A refused node that is not a member keeps
	// running and retries every second, so it stays listed. A refused member exits at the first entry that it does
	// not understand, and can't retry. So it is listed for as long as it is down, even beyond tooOldTTL.
	tooOldTTL = 10 * time.Second
)

// tooOldNodes remembers, for the status, the nodes that this leader has refused because they don't understand the
// cluster's log format. The zero value is ready to use.
type tooOldNodes struct {
	mu     sync.Mutex // guards byName
	byName map[string]tooOldNode
}

type tooOldNode struct {
	id      string
	why     error
	refused time.Time
}

// add records that node was just refused. If the list is full, it drops the node that was refused longest ago.
func (t *tooOldNodes) add(node *fsmpb.Node, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byName == nil {
		t.byName = map[string]tooOldNode{}
	}
	if _, known := t.byName[node.Name]; !known && len(t.byName) == maxTooOld {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(t.byName)), func(a, b string) int {
			return t.byName[a].refused.Compare(t.byName[b].refused)
		})
		delete(t.byName, oldest)
	}
	t.byName[node.Name] = tooOldNode{id: node.Id, why: why, refused: time.Now()}
}

func (t *tooOldNodes) forget(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byName, name)
}

// problems returns a sentence for each refused node that is still to be named, in name order. It returns nil
// unless this node leads.
func (t *tooOldNodes) problems(mb *lifecycle.Member) (problems []string) {
	if mb == nil || mb.Raft.State() != raft.Leader {
		return nil
	}
	t.mu.Lock()
	nodes := maps.Clone(t.byName)
	t.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		n := nodes[name]
		_, isMember := mb.Server(n.id)
		down := isMember && !mb.AnswersHeartbeats(n.id)
		if down || time.Since(n.refused) < tooOldTTL {
			problems = append(problems, name+" is refused: "+n.why.Error())
		}
	}
	return problems
}

// versionCheckTimeout limits each request of CheckPeerVersions, so that a silent peer hardly delays a start.
const versionCheckTimeout = time.Second

// CheckPeerVersions returns an error if a member of this node's cluster is running version 0.5.0 or older, with which
// this version can't work safely. Call it before Open. It asks the configured peers, and the members that the data
// directory remembers. It changes no file, and ignores a peer that does not answer.
func CheckPeerVersions(ctx context.Context, cfg Config) error {
	id, _ := datadir.ReadIdentity(cfg.DataDir) // a new node has none, and Open reports a damaged one
	client := peers.NewClient(peers.NewTransport(cfg.HTTPTLS, versionCheckTimeout), cfg.HTTPTLS, cfg.SignRequest, versionCheckTimeout, nil)
	defer client.CloseIdleConnections()
	urls := cfg.rememberedURLs(id)
	refusals := make([]error, len(urls))
	var asking sync.WaitGroup
	for i, url := range urls {
		asking.Go(func() { refusals[i] = checkPeerVersion(ctx, client, url, id.ClusterID) })
	}
	asking.Wait()
	return cmp.Or(refusals...)
}

// checkPeerVersion is CheckPeerVersions for the node at url. clusterID is "" if this node has no cluster yet.
func checkPeerVersion(ctx context.Context, client *peers.Client, url, clusterID string) error {
	peer, err := client.Status(ctx, url)
	if err != nil || peer.Removed || clusterID != "" && peer.ClusterID != clusterID {
		return nil
	}
	version := client.Version(ctx, url)
	if !isTooOld(version) {
		return nil
	}
	return fmt.Errorf("node %.64s at %s runs version %.64s, which is too old to share a cluster with this one. Nothing was changed. "+
		"Upgrade the nodes to 0.13.0 first, one at a time. Or stop all nodes, and then start them on this version. See docs/operations/upgrades.md",
		peer.Name, url, version)
}

// isTooOld reports whether a version is 0.5.0 or older.
func isTooOld(version string) bool {
	minor, isZero := strings.CutPrefix(version, "0.")
	minor, _, _ = strings.Cut(minor, ".")
	number, err := strconv.Atoi(minor)
	return isZero && err == nil && number <= 5
}

// oldVersionProblem warns of a member whose record shows a version that is too old, and otherwise returns "". Such a
// member may have been down when all others were upgraded.
func oldVersionProblem(node *fsmpb.Node) string {
	if !isTooOld(node.Version) {
		return ""
	}
	return "it has last run a version that is too old for this cluster. Upgrade it before you start it again, or remove it"
}
