package cluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/copies"
	"fencepost/cluster/internal/disk"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm/fsmpb"
	"fencepost/internal/peers"
)

// This file has the steps by which a node with an empty data directory joins an existing cluster or forms a new
// one. Raft does not run yet at that point, so the nodes talk over their HTTP APIs.
//
// It also defines PeerStatus, and the request to join, which members later use to update their records.

// findClusterEvery is how often a node without a cluster polls its peers.
const findClusterEvery = 250 * time.Millisecond

// PeerStatus is how a node describes itself to other nodes, over HTTP at PeerStatusPath. Nodes use it to form a
// cluster before Raft runs, and later to check each other's health.
type PeerStatus struct {
	Name      string   `json:"name"`
	ID        string   `json:"id"`
	RaftAddr  string   `json:"raft_addr"`
	HTTPAddr  string   `json:"http_addr"`
	ClusterID string   `json:"cluster_id"`
	Members   []string `json:"members"` // the ids in the node's Raft configuration; sorted once Raft runs
	Index     uint64   `json:"index"`   // the public index of the last applied entry
	// LastContactMS is how long ago the node heard from the leader.
	LastContactMS int64 `json:"last_contact_ms"`
	// NoLeaderYet is true if the node has heard from no leader since it started. LastContactMS then counts from
	// the start.
	NoLeaderYet bool `json:"no_leader_yet,omitempty"`
	// Unfit is true if the node should not lead: its log can't grow, a certificate has expired, its addresses,
	// its member list or its clock are wrong, or it is a copy.
	Unfit bool `json:"unfit,omitempty"`
	// Removed is true if the node was removed from its cluster.
	Removed bool `json:"removed,omitempty"`
	// Permissions is a digest of the permissions in use, by which nodes are compared. It is "" if there are none.
	Permissions string `json:"permissions,omitempty"`
	// Condition reports how much of each limit the node uses, and whether it could reload its permissions and TLS
	// files.
	Condition *Condition `json:"condition,omitempty"`
	// Boot is a random id that is new at each start, and so tells a node from a copy of it.
	Boot string `json:"boot,omitempty"`
	// Problem describes what is wrong with the node, for Member.Problem.
	Problem string `json:"problem,omitempty"`
	// LeaderCheck says whether the node reaches its leader's addresses. It is nil until the node has checked them.
	LeaderCheck *LeaderCheck `json:"leader_check,omitempty"`
	// Voters are the ids in Members that have a vote, sorted, and RaftAddrs maps all ids in Members to their addresses.
	Voters    []string          `json:"voters,omitempty"`
	RaftAddrs map[string]string `json:"raft_addrs,omitempty"`
	// FormerClusterID and FormerID are set on a recovered node. They are its cluster id and member id from before
	// the recovery (replaced.go).
	FormerClusterID string `json:"former_cluster_id,omitempty"`
	FormerID        string `json:"former_id,omitempty"`
	// ReplacedBy is the id of the new cluster, if the node has stopped serving because a recovery has replaced its
	// own.
	ReplacedBy string `json:"replaced_by,omitempty"`
}

// A LeaderCheck is the result of a follower's attempt to reach the leader of a term at the leader's recorded
// addresses. Followers report it in their PeerStatus, from which the leader learns whether it can be reached.
type LeaderCheck struct {
	Term      uint64 `json:"term"`
	HTTPAddr  string `json:"http_addr"`
	HTTPError string `json:"http_error,omitempty"` // "" if the leader answers at HTTPAddr
	RaftError string `json:"raft_error,omitempty"` // "" if the leader answers at its Raft address
	TimedOut  bool   `json:"timed_out,omitempty"`  // HTTPError is a timeout
}

const (
	// PeerStatusPath answers GET with a PeerStatus.
	PeerStatusPath = peers.StatusPath
	// MembersPath accepts a POST from a node that wants to join, or to update its member record.
	MembersPath = "/v1/cluster/members"

	// removedCode is the API's error code for ErrRemoved: the asking node is no longer a member. clusterHeader names
	// the cluster that an answer is from.
	removedCode   = "removed"
	clusterHeader = "Fencepost-Cluster"
	// unprovenCode is the API's error code for ErrUnproven: the asking node does not answer at the addresses that it
	// gave. indexHeader has the leader's index after a join.
	unprovenCode = "unproven_address"
	indexHeader  = "Fencepost-Index"
)

// PeerStatus returns the description of this node for other nodes.
func (n *Node) PeerStatus() PeerStatus { return n.report.PeerStatus() }

func (rp *reporter) PeerStatus() PeerStatus {
	id, s := rp.identity.Get(), rp.Status()
	verdict := rp.rule.Verdict()
	status := PeerStatus{
		Name: id.Name, ID: id.ID, RaftAddr: rp.cfg.advertiseRaft(), HTTPAddr: rp.cfg.HTTPAddr,
		ClusterID: id.ClusterID, Index: s.Index, LastContactMS: s.LastContact.Milliseconds(),
		Unfit: verdict.WhyNotTakeOver != "", Removed: s.Removed, Permissions: rp.cfg.Permissions(), Condition: rp.conditionWithProblems(),
		FormerClusterID: rp.identity.FormerClusterID, FormerID: rp.identity.FormerID, ReplacedBy: s.ReplacedBy,
	}
	if s.Removed {
		return status
	}
	status.Boot, status.LeaderCheck = rp.copies.BootID(), (*LeaderCheck)(rp.monitor.LeaderCheck())
	mb := rp.life.Member()
	// Raft keeps its commit index only in memory, so a value above 0 must have come from a leader since the
	// start.
	status.NoLeaderYet = s.LeaderID == "" && (mb == nil || mb.Raft.CommitIndex() == 0)
	// Report the first of: lost files, a fault that forbids leading, a warning such as that a copy of this node runs,
	// a slow disk, and abstaining after a failure as leader.
	status.Problem = cmp.Or(rp.files.Problem(), verdict.Problem, rp.copies.Notice(id.ID), disk.SlowProblem(mb), verdict.Abstention)
	if s.ReplacedBy != "" {
		status.Problem = rp.life.WhyStopped().Error()
		status.Unfit = true
	}
	// Until Raft runs, a node that is forming a cluster reports the planned members, which are in id.Bootstrap.
	for _, m := range id.Bootstrap {
		status.Members = append(status.Members, m.ID)
	}
	if mb != nil {
		list := ownMemberList(mb)
		status.Members = list.ids
		status.Voters = list.voters
		status.RaftAddrs = list.addresses
	}
	return status
}

// registrar finds a cluster for this node, and keeps the node's member record up to date (registration.go).
type registrar struct {
	cfg       *Config
	identity  *lifecycle.Identity
	life      *lifecycle.Phase
	machine   *machine.Machine
	peers     peerAPI
	report    *reporter
	copies    *copies.Guard
	addresses *addresses
	join      func(context.Context, *fsmpb.Node) error // membership.Join, for when this node is the leader itself

	recordedAtIndex atomic.Uint64 // the leader's index when it last accepted this node's record; a copy must catch up to it
}

// findCluster polls the peers until this node belongs to a cluster. If a peer has a cluster, this node joins it,
// or finds that it is listed there already.
//
// A new cluster is formed only when all peers have answered, and none has a cluster. The node with the smallest
// name then forms it, with all peers as members. So a wiped node can neither form a second cluster, nor return as
// the voter that it was.
func (n *Node) findCluster(ctx context.Context) {
	// First wait until this node's own host names resolve.
	if !n.awaitNames(append(n.cfg.raftAddresses(), n.cfg.advertisedAPI())...) {
		return
	}
	lastLogged := ""
	for {
		id, why := n.registrar.findClusterOnce(ctx)
		if id.ClusterID != "" {
			if err := n.enter(id); err != nil {
				n.cfg.Logger.Error("entering the cluster failed", "error", err)
				n.cfg.Exit(err.Error())
			}
			return
		}
		n.report.whyNoCluster.Store(&why)
		if why != lastLogged {
			n.cfg.Logger.Info("waiting for a cluster", "why", why)
			lastLogged = why
		}
		if !await.Sleep(ctx, findClusterEvery) {
			return
		}
	}
}

// enter saves id, which names the cluster, as this node's identity, and then starts Raft.
func (n *Node) enter(id datadir.Identity) error {
	if err := n.identity.Become(id); err != nil {
		return err
	}
	n.cfg.Logger.Info("entered a cluster", "cluster", id.ClusterID, "id", id.ID, "formed_it", len(id.Bootstrap) > 0)
	return n.startRaftOnceResolved()
}

// findClusterOnce is one round of findCluster. If the node can enter a cluster now, it returns the node's identity with
// ClusterID set, and also Bootstrap if this node forms the cluster. Otherwise why says what the node is waiting
// for.
func (rg *registrar) findClusterOnce(ctx context.Context) (id datadir.Identity, why string) {
	id = rg.identity.Get()
	answers, missing := rg.peers.askAll(ctx, rg.cfg.Peers)
	peerHasCluster := false
	others := map[string]PeerStatus{}
	for _, peer := range answers {
		if peer.ID == id.ID {
			continue
		}
		others[peer.ID] = peer
		if peer.ClusterID == "" {
			continue
		}
		peerHasCluster = true
		if slices.Contains(peer.Members, id.ID) {
			id.ClusterID = peer.ClusterID
			return id, ""
		}
		if err := rg.askOneToJoin(ctx, rg.cfg.url(peer.HTTPAddr)); err != nil {
			why = fmt.Sprintf("asked node %s to join cluster %s: %v. If this lasts, ask that node for the status, with --endpoints %s", peer.Name, peer.ClusterID, err, rg.cfg.url(peer.HTTPAddr))
			continue
		}
		id.ClusterID = peer.ClusterID
		return id, ""
	}
	if peerHasCluster {
		return id, why // never form a second cluster next to an existing one
	}
	if len(missing) > 0 {
		return id, whyPeersAreMissing(id.ID, answers, missing)
	}
	all := append([]PeerStatus{rg.report.PeerStatus()}, slices.Collect(maps.Values(others))...)
	if len(all) < rg.cfg.Expect {
		return id, fmt.Sprintf("%d of %d expected nodes are here. Check that --peers has all nodes, and --expect their number", len(all), rg.cfg.Expect)
	}
	slices.SortFunc(all, func(a, b PeerStatus) int { return strings.Compare(a.Name, b.Name) })
	for i, peer := range all {
		if i > 0 && peer.Name == all[i-1].Name {
			return id, fmt.Sprintf("two nodes are named %q. Give each its own --name, and empty the data directory of the one that you rename", peer.Name)
		}
	}
	if all[0].ID != id.ID {
		return id, fmt.Sprintf("node %s is to form the cluster. If it doesn't within a moment, ask it for the status", all[0].Name)
	}
	id.ClusterID = datadir.RandomHex(16)
	for _, peer := range all {
		id.Bootstrap = append(id.Bootstrap, datadir.Server{ID: peer.ID, Addr: peer.RaftAddr})
	}
	return id, ""
}

// whyPeersAreMissing explains that no cluster can form, because the peers in missing have not answered.
//
// A node asks every address in --peers, including its own. It recognizes its own answer by ownID, because --peers may
// spell its address differently. If its own answer is missing too, the node may be unable to reach itself, so the
// text adds advice for that.
func whyPeersAreMissing(ownID string, answers []PeerStatus, missing []string) string {
	why := "no answer from " + strings.Join(missing, ", ") + ". A new cluster forms only when all --peers answer"
	if slices.ContainsFunc(answers, func(s PeerStatus) bool { return s.ID == ownID }) {
		return why + ": start them, or correct --peers on all nodes"
	}
	return why + ", and this node must reach its own address, too. Start any other node that is down, or correct --peers on all nodes. " +
		"Behind NAT, listen on all addresses, and add the public address to the loopback interface: see docs/operations/install.md#behind-nat"
}

// PeerURLs returns the URLs of the other nodes' APIs, as far as this node knows them. It returns nil if this node
// has no cluster, or has stopped or is stopping.
func (n *Node) PeerURLs() []string { return n.report.PeerURLs() }

func (f *facts) PeerURLs() []string {
	if f.identity.Get().ClusterID == "" || f.life.Stopped() || f.life.Closing() {
		return nil
	}
	urls := f.cfg.rememberedURLs(f.identity.Get())
	for _, m := range f.machine.Members() {
		urls = append(urls, f.cfg.url(m.HttpAddr))
	}
	for i, url := range urls {
		urls[i] = strings.TrimSuffix(url, "/")
	}
	slices.Sort(urls)
	return slices.DeleteFunc(slices.Compact(urls), func(url string) bool { return url == f.cfg.httpURL() })
}

// rememberedURLs returns the configured peers, followed by the members' URLs that are stored in id.
func (c *Config) rememberedURLs(id datadir.Identity) []string {
	urls := slices.Clone(c.Peers)
	for _, url := range c.knownURLs(id) {
		if !slices.Contains(urls, url) {
			urls = append(urls, url)
		}
	}
	return urls
}

// knownURLs returns the members' URLs that are stored in id, changed to the scheme that is in use now.
func (c *Config) knownURLs(id datadir.Identity) (urls []string) {
	for _, url := range id.Known {
		_, address, _ := strings.Cut(url, "://")
		urls = append(urls, c.url(address))
	}
	return urls
}

// askToJoin asks the cluster to record this node. It tries the leader, the configured peers and the remembered
// members in that order, until one succeeds. A follower forwards the request to the leader, or answers that it
// can't. The error is ErrRemoved if this node was a member, and has been removed.
func (rg *registrar) askToJoin(ctx context.Context) error {
	urls, leader := rg.cfg.rememberedURLs(rg.identity.Get()), rg.report.Status().LeaderURL
	if leader != "" { // the remembered URLs may all be outdated
		urls = slices.Insert(slices.DeleteFunc(urls, func(url string) bool { return url == leader }), 0, leader)
	}
	err := ErrNoLeader
	var refusal error // the first refusal, which is more useful than a later peer's connection error
	for _, url := range urls {
		if now := rg.report.Status().LeaderURL; now != leader && now != "" {
			break // there is a new leader, with which the next attempt begins
		}
		// Ask this node's own API only if there is no other.
		if url == rg.cfg.httpURL() && len(urls) > 1 {
			continue
		}
		if err = rg.askOneToJoin(ctx, url); err == nil || errors.Is(err, ErrRemoved) || ctx.Err() != nil {
			return err
		}
		if _, refused := errors.AsType[joinRefusal](err); refused && refusal == nil {
			refusal = err
		}
	}
	return cmp.Or(refusal, err)
}

// A joinRefusal is a peer's refusal of this node's request to join, as opposed to the peer being down or busy.
type joinRefusal struct {
	error
	code string // the API's error code
}

// askOneToJoin posts this node's member record to the API at url. It returns nil if the leader has accepted the
// record, ErrRemoved or a joinRefusal if the request was refused, and another error otherwise.
func (rg *registrar) askOneToJoin(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, 3*rg.peers.Timeout())
	defer cancel()
	id := rg.identity.Get()
	self := rg.cfg.ownRecord(id)
	wasMember := rg.life.WasMember()
	body, err := json.Marshal(map[string]any{
		"name": self.Name, "id": self.Id, "raft_addr": self.RaftAddr, "http_addr": self.HttpAddr,
		"voter": self.Voter, "version": self.Version, "understands": self.Understands,
		// If "member" is true, the leader only updates the record, and does not add a removed node again.
		"cluster_id": id.ClusterID, "member": wasMember,
	})
	if err != nil {
		return err
	}
	resp, err := rg.peers.Send(ctx, http.MethodPost, url, MembersPath, nil, bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(resp.Body, 4096))
	if resp.StatusCode == http.StatusOK {
		index, _ := strconv.ParseUint(resp.Header.Get(indexHeader), 10, 64) // 0 if the header is missing
		rg.recordedAtIndex.Store(index)
		return nil
	}
	var problem struct{ Code, Title, Detail string }
	decodeErr := json.Unmarshal(answer, &problem)
	saysRemoved := decodeErr == nil && problem.Code == removedCode && resp.StatusCode == http.StatusConflict
	fromOwnCluster := resp.Header.Get(clusterHeader) == id.ClusterID
	if saysRemoved && wasMember && fromOwnCluster {
		return fmt.Errorf("%w: %s says so", ErrRemoved, url)
	}
	err = fmt.Errorf("%s answered %s: %s", url, resp.Status, cmp.Or(problem.Detail, problem.Title, string(answer)))
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusConflict:
		return joinRefusal{err, problem.Code}
	}
	return err
}
