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
	"fencepost/cluster/internal/machine"
	"fencepost/fsm/fsmpb"
	"fencepost/internal/peers"
)

// formEvery is how often a node without a cluster asks its peers.
const formEvery = 250 * time.Millisecond

// PeerStatus is what nodes tell each other over HTTP, at PeerStatusPath, before
// Raft can speak for them, and about their health after that.
type PeerStatus struct {
	Name      string   `json:"name"`
	ID        string   `json:"id"`
	RaftAddr  string   `json:"raft_addr"`
	HTTPAddr  string   `json:"http_addr"`
	ClusterID string   `json:"cluster_id"`
	Members   []string `json:"members"` // Raft ids
	Index     uint64   `json:"index"`   // public, applied
	// LastContactMS is how long ago the node heard from the leader.
	LastContactMS int64 `json:"last_contact_ms"`
	// NoLeaderYet says that the node has heard from no leader since its start, so LastContactMS proves no contact.
	// Always false up to version 0.11.0.
	NoLeaderYet bool `json:"no_leader_yet,omitempty"`
	// Unfit says that the node should not lead: its log can't grow, a certificate has expired,
	// its addresses or its member list are wrong, or it is a copy.
	Unfit bool `json:"unfit,omitempty"`
	// Removed says that its cluster does not have the node any more.
	Removed bool `json:"removed,omitempty"`
	// Permissions is as in Config.
	Permissions string `json:"permissions,omitempty"`
	// Condition is nil from a node of version 0.1.0.
	Condition *Condition `json:"condition,omitempty"`
	// Boot is random, and new at each start. It tells a node from a copy of it. Empty up to version 0.2.0.
	Boot string `json:"boot,omitempty"`
	// Problem is as in Member.
	Problem string `json:"problem,omitempty"`
	// LeaderCheck is nil until the node has checked a leader's addresses.
	LeaderCheck *LeaderCheck `json:"leader_check,omitempty"`
	// Voters are those of Members that have a vote, and RaftAddrs their addresses by id. Both are nil up to version 0.4.0.
	Voters    []string          `json:"voters,omitempty"`
	RaftAddrs map[string]string `json:"raft_addrs,omitempty"`
	// FormerClusterID and FormerID say which member of which cluster a recovery has made the node of.
	FormerClusterID string `json:"former_cluster_id,omitempty"`
	FormerID        string `json:"former_id,omitempty"`
	// ReplacedBy is as in Status.
	ReplacedBy string `json:"replaced_by,omitempty"`
}

const (
	// PeerStatusPath answers GET with a PeerStatus.
	PeerStatusPath = peers.StatusPath
	// MembersPath takes a POST of a node that wants to join.
	MembersPath = "/v1/cluster/members"

	// What the API answers ErrRemoved with, and where it tells whose answer it is.
	removedCode   = "removed"
	clusterHeader = "Fencepost-Cluster"
	// What it answers ErrUnproven with, and where it tells the leader's index after a join.
	unprovenCode = "unproven_address"
	indexHeader  = "Fencepost-Index"
)

// PeerStatus is what this node tells the others.
func (n *Node) PeerStatus() PeerStatus { return n.report.PeerStatus() }

func (rp *reporter) PeerStatus() PeerStatus {
	id, s := rp.identity.get(), rp.Status()
	verdict := rp.rule.verdict()
	f := PeerStatus{
		Name: id.Name, ID: id.ID, RaftAddr: rp.cfg.advertiseRaft(), HTTPAddr: rp.cfg.HTTPAddr,
		ClusterID: id.ClusterID, Index: s.Index, LastContactMS: s.LastContact.Milliseconds(),
		Unfit: verdict.notTakeOver != "", Removed: s.Removed, Permissions: rp.cfg.Permissions(), Condition: rp.conditionWithProblems(),
		FormerClusterID: rp.identity.formerClusterID, FormerID: rp.identity.formerID, ReplacedBy: s.ReplacedBy,
	}
	if s.Removed {
		return f
	}
	f.Boot, f.LeaderCheck = rp.copies.boot, (*LeaderCheck)(rp.monitor.LeaderCheck())
	mb := rp.life.member.Load()
	// Raft keeps its commit index only in memory, so any but 0 has come from a leader since the start.
	f.NoLeaderYet = s.LeaderID == "" && (mb == nil || mb.raft.CommitIndex() == 0)
	f.Problem = cmp.Or(rp.files.problem(), verdict.problem, rp.copies.notices.get(id.ID), slowDiskProblem(mb), verdict.abstention)
	if s.ReplacedBy != "" {
		f.Problem = rp.life.whyStopped().Error()
		f.Unfit = true
	}
	for _, m := range id.Bootstrap {
		f.Members = append(f.Members, m.ID)
	}
	if mb != nil {
		list := mb.memberList()
		f.Members = list.ids
		f.Voters = list.voters
		f.RaftAddrs = list.addresses
	}
	return f
}

// registrar finds a node its cluster, and keeps its record there up to date.
type registrar struct {
	cfg       *Config
	identity  *identity
	life      *lifecycle
	machine   *machine.Machine
	peers     peerAPI
	report    *reporter
	copies    *copyGuard
	addresses *addresses
	join      func(context.Context, *fsmpb.Node) error // if this node leads

	recordedAt atomic.Uint64 // the leader's index when it last agreed to this node's record
}

// findCluster asks the peers until this node is of a cluster: one that exists
// and has it or takes it, or else a new one. Only the node with the smallest
// name forms one, with all its peers, and only when all have answered and none
// has a cluster; so a wiped node can neither form a second one nor be an old
// voter again.
func (n *Node) findCluster(ctx context.Context) {
	if !n.awaitNames(append(n.cfg.raftAddresses(), n.cfg.advertisedAPI())...) {
		return
	}
	waiting := ""
	for {
		id, why := n.registrar.formOnce(ctx)
		if id.ClusterID != "" {
			if err := n.enter(id); err != nil {
				n.cfg.Logger.Error("entering the cluster failed", "error", err)
				n.cfg.Exit(err.Error())
			}
			return
		}
		n.report.forming.Store(&why)
		if why != waiting {
			n.cfg.Logger.Info("waiting for a cluster", "why", why)
			waiting = why
		}
		if !await.Sleep(ctx, formEvery) {
			return
		}
	}
}

// enter makes the node a member of the cluster of this identity, first on disk.
func (n *Node) enter(id datadir.Identity) error {
	if err := n.identity.become(id); err != nil {
		return err
	}
	n.cfg.Logger.Info("entered a cluster", "cluster", id.ClusterID, "id", id.ID, "formed_it", len(id.Bootstrap) > 0)
	return n.joinOnceResolved()
}

// formOnce asks all peers once. The identity it returns has a cluster id if the
// node is to enter a cluster; otherwise why says what it waits for.
func (rg *registrar) formOnce(ctx context.Context) (id datadir.Identity, why string) {
	id = rg.identity.get()
	answers, missing := rg.peers.askAll(ctx, rg.cfg.Peers)
	formed := false // a peer has a cluster
	others := map[string]PeerStatus{}
	for _, f := range answers {
		if f.ID == id.ID {
			continue
		}
		others[f.ID] = f
		if f.ClusterID == "" {
			continue
		}
		formed = true
		if slices.Contains(f.Members, id.ID) {
			id.ClusterID = f.ClusterID
			return id, ""
		}
		if err := rg.askOneToJoin(ctx, rg.cfg.url(f.HTTPAddr)); err != nil {
			why = fmt.Sprintf("asked node %s to join cluster %s: %v. If this lasts, ask that node for the status, with --endpoints %s", f.Name, f.ClusterID, err, rg.cfg.url(f.HTTPAddr))
			continue
		}
		id.ClusterID = f.ClusterID
		return id, ""
	}
	if formed {
		return id, why // never a second cluster beside it
	}
	if len(missing) > 0 {
		return id, whyPeersAreMissing(id.ID, answers, missing)
	}
	all := append([]PeerStatus{rg.report.PeerStatus()}, slices.Collect(maps.Values(others))...)
	if len(all) < rg.cfg.Expect {
		return id, fmt.Sprintf("%d of %d expected nodes are here. Check that --peers has all nodes, and --expect their number", len(all), rg.cfg.Expect)
	}
	slices.SortFunc(all, func(a, b PeerStatus) int { return strings.Compare(a.Name, b.Name) })
	for i, f := range all {
		if i > 0 && f.Name == all[i-1].Name {
			return id, fmt.Sprintf("two nodes are named %q. Give each its own --name, and empty the data directory of the one that you rename", f.Name)
		}
	}
	if all[0].ID != id.ID {
		return id, fmt.Sprintf("node %s is to form the cluster. If it doesn't within a moment, ask it for the status", all[0].Name)
	}
	id.ClusterID = datadir.RandomHex(16)
	for _, f := range all {
		id.Bootstrap = append(id.Bootstrap, datadir.Server{ID: f.ID, Addr: f.RaftAddr})
	}
	return id, ""
}

// PeerURLs are the APIs of the other nodes, as far as this one knows them. There are none for a
// node that is of no cluster, or is stopping.
func (n *Node) PeerURLs() []string { return n.registrar.PeerURLs() }

func (rg *registrar) PeerURLs() []string {
	if rg.identity.get().ClusterID == "" || rg.life.stopped() || rg.life.closing.Load() {
		return nil
	}
	urls := rg.rememberedURLs()
	for _, m := range rg.machine.Members() {
		urls = append(urls, rg.cfg.url(m.HttpAddr))
	}
	for i, url := range urls {
		urls[i] = strings.TrimSuffix(url, "/")
	}
	slices.Sort(urls)
	return slices.DeleteFunc(slices.Compact(urls), func(url string) bool { return url == rg.cfg.httpURL() })
}

// rememberedURLs are the configured peers, and then the members that the data directory knows.
func (rg *registrar) rememberedURLs() []string {
	urls := slices.Clone(rg.cfg.Peers)
	for _, url := range rg.cfg.knownURLs(rg.identity.get()) {
		if !slices.Contains(urls, url) {
			urls = append(urls, url)
		}
	}
	return urls
}

// knownURLs are those of the members that a data directory knows, with the scheme that is in use now.
func (c *Config) knownURLs(id datadir.Identity) (urls []string) {
	for _, url := range id.Known {
		_, address, _ := strings.Cut(url, "://")
		urls = append(urls, c.url(address))
	}
	return urls
}

// askToJoin asks the leader, the peers, and the members that it knows, one after another, to
// record this node; whichever leads does, and the others pass the question on or say
// that they cannot. ErrRemoved: the cluster has had it, and does not have it now.
func (rg *registrar) askToJoin(ctx context.Context) error {
	urls, leader := rg.rememberedURLs(), rg.report.Status().LeaderURL
	if leader != "" { // the others may all be outdated
		urls = slices.Insert(slices.DeleteFunc(urls, func(url string) bool { return url == leader }), 0, leader)
	}
	err := ErrNoLeader
	var refusal error // the first one; more useful than a later peer's connection error
	for _, url := range urls {
		if now := rg.report.Status().LeaderURL; now != leader && now != "" {
			break // the next attempt begins there
		}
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

// joinRefusal means that a peer rejected this node's request, rather than being down or busy.
type joinRefusal struct {
	error
	code string
}

func (rg *registrar) askOneToJoin(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, 3*rg.peers.Timeout())
	defer cancel()
	self, id, member := rg.cfg.ownRecord(rg.identity.get()), rg.identity.get(), rg.life.wasMember()
	body, err := json.Marshal(map[string]any{
		"name": self.Name, "id": self.Id, "raft_addr": self.RaftAddr, "http_addr": self.HttpAddr,
		"voter": self.Voter, "version": self.Version, "understands": self.Understands,
		"cluster_id": id.ClusterID, "member": member,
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
		index, _ := strconv.ParseUint(resp.Header.Get(indexHeader), 10, 64) // 0: unknown
		rg.recordedAt.Store(index)
		return nil
	}
	var problem struct{ Code, Title, Detail string }
	// Only its own cluster can tell a node that it was removed.
	if json.Unmarshal(answer, &problem) == nil && problem.Code == removedCode && resp.StatusCode == http.StatusConflict &&
		member && resp.Header.Get(clusterHeader) == id.ClusterID {
		return fmt.Errorf("%w: %s says so", ErrRemoved, url)
	}
	err = fmt.Errorf("%s answered %s: %s", url, resp.Status, cmp.Or(problem.Detail, problem.Title, string(answer)))
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusConflict:
		return joinRefusal{err, problem.Code}
	}
	return err
}
