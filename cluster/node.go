package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/backup"
	"fencepost/cluster/datadir"
	"fencepost/cluster/feed"
	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/batch"
	"fencepost/cluster/internal/compaction"
	"fencepost/cluster/internal/copies"
	"fencepost/cluster/internal/disk"
	"fencepost/cluster/internal/election"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/leadrule"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/logpace"
	"fencepost/cluster/internal/machine"
	"fencepost/cluster/internal/quota"
	"fencepost/cluster/internal/restore"
	"fencepost/cluster/internal/waits"
	"fencepost/cluster/mirror"
	"fencepost/cluster/recovery"
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
	"fencepost/fsm"
	"fencepost/internal/peers"
)

// closeBound is how long Close may take before the process exits. A leader that hangs while it stops would keep
// sending heartbeats, so no other node would take over.
const closeBound = 15 * time.Second

// Node is one node of a cluster. Its methods may be called at any time and from any goroutine. Until the node is
// a member, requests fail with ErrNoLeader.
//
// A Node consists of parts with one job each, which are described at their types. newNode gives each part its
// dependencies, and no part refers back to the Node.
type Node struct {
	cfg      Config
	metrics  *metrics
	identity *lifecycle.Identity
	life     *lifecycle.Phase // the node's phase, and its running Raft
	machine  *machine.Machine // the state machine
	lead     *leadership      // whether this node is ready as leader; its cluster clock
	report   *reporter        // status, readiness and lag

	// These parts serve clients' requests. The batchers let several commands share one log entry.
	quotas                     *quota.Quotas
	proposer                   *proposer
	renewals, writes, releases *batch.Batcher
	waits                      *waits.Waits // tracks acquires in progress, and cancels abandoned ones
	reader                     *reader
	mirrors                    *mirror.Source
	restores                   *restore.Restorer // takes and restores backups

	// These parts manage membership and leadership.
	peers     peerAPI         // asks other nodes for their status
	monitor   *peers.Monitor  // checks in the background where the other nodes can be reached
	addresses *addresses      // whether the leader refuses this node's addresses
	copies    *copies.Guard   // keeps this node out of elections if it is a copy
	roster    *roster         // lists the members and their health
	transfers *transfers      // hands leadership over
	members   *membership     // adds, updates and removes members, on the leader
	registrar *registrar      // finds a cluster, and keeps this node's member record up to date
	locator   *copies.Locator // finds moved members, and chooses each member's speaker
	faults    *faults         // what other parts find against this node as a leader
	rule      *leadrule.Rule  // decides whether this node may lead

	wg        sync.WaitGroup // the background goroutines
	closeOnce func() error   // calls shutDown once
}

// Open starts a node. It does not wait for the other nodes: the node finds or forms its cluster in the
// background. The caller must Close the node.
func Open(cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	dir, err := datadir.Open(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	// Complete a recovery of this data directory, in case one was interrupted.
	if err := recovery.Finish(cfg.DataDir); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	n := newNode(cfg, peers.NewTransport(cfg.HTTPTLS, cfg.peerTimeout()))
	n.identity.Dir = dir
	if err := backup.ClearSpools(cfg.DataDir); err != nil { // a spool is the temporary file of an uploaded backup
		cfg.Logger.Warn("removing an abandoned upload failed", "error", err)
	}
	id, err := dir.Identity(cfg.Name)
	if err != nil {
		dir.Close()
		return nil, err
	}
	n.identity.Set(id)
	n.identity.FormerClusterID, n.identity.FormerID = recoveredFrom(dir, id, n.cfg.Logger)
	discardHistory := id.ClusterID == "" // a node without a cluster has no log
	writeHistory := n.machine.History.Open(discardHistory)
	n.wg.Go(func() { writeHistory(n.life.Closed) })
	n.startLoopsBeforeRaft()
	cfg.warnOfOpenPort()
	if id.Removed {
		n.life.MarkRemoved()
		n.registrar.logRemoved()
		return n, nil
	}
	if id.ClusterID == "" {
		n.wg.Go(func() { n.findCluster(n.life.Closed) })
		return n, nil
	}
	if err := n.restartRaft(); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

// newNode creates a node and wires its parts, but starts nothing. The node calls the other nodes' APIs through
// network. Each part gets only parts that were created before it.
func newNode(settings Config, network http.RoundTripper) *Node {
	settings.Logger = logpace.New(settings.Logger)
	n := &Node{cfg: settings.withFittedTimeouts(), metrics: newMetrics(), identity: &lifecycle.Identity{}, life: lifecycle.NewPhase()}
	n.closeOnce = sync.OnceValue(n.shutDown)
	n.createRequestParts()
	n.createMembershipParts(network)
	n.restores = restore.New(restore.Config{Logger: n.cfg.Logger, WallClock: n.cfg.WallClock}, n.identity, n.life, n.machine, n.quotas, restoringLeader{n.proposer, n.peers})
	n.metrics.registry.MustRegister(collectorFunc(n.report.collect), UsageCollector(n.quotas.Usages), n.machine.LeaseTimes)
	return n
}

// createRequestParts creates the state machine, and the parts that serve clients' requests.
func (n *Node) createRequestParts() {
	cfg, life := &n.cfg, n.life
	lead := newLeadership(life, cfg.LeaderLease)
	waiting := waits.New(cfg.WaiterGrace)
	// The state machine calls this function as it applies each command, and learns from the result whether this node
	// leads in the command's term. grant is set if the command granted a lease to a request with an idempotency key.
	// The leader notes such a grant, so that it can cancel it if no client receives it.
	m := machine.New(func(term uint64, grant *machine.Grant) bool {
		led := lead.committed(term) // on the leader, this also keeps the cluster clock going
		if led && grant != nil {
			waiting.NoteGrant(grant.Cancel, grant.Token, grant.Waited)
		}
		return led
	}, cfg.fatal, feed.New(cfg.WatchHistory, cfg.MaxWatchers), n.newHistory())
	p := &proposer{cfg: cfg, life: life, machine: m, lead: lead, gate: gate.New(gate.Slots), schema: ownSchema(), waits: waiting, commitSeconds: n.metrics.commit}
	n.machine, n.lead, n.proposer, n.waits = m, lead, p, waiting

	// The first argument is the batcher's priority at the gate. Renewals share the highest one with the leader's
	// Ticks. The second argument joins several commands into one.
	n.renewals = batch.New(gate.Leader, batch.JoinRenewals, p.gate, p.passToRaft, &p.inFlightBytes, p.appendGap)
	n.writes = batch.New(gate.Write, batch.JoinWrites, p.gate, p.passToRaft, &p.inFlightBytes, p.appendGap)
	n.releases = batch.New(gate.Ending, batch.JoinReleases, p.gate, p.passToRaft, &p.inFlightBytes, p.appendGap)
	n.reader = &reader{life: life, machine: m, lead: lead, timeout: cfg.peerTimeout()}
	n.mirrors = mirror.NewSource(m, mirror.PieceItems)
	n.quotas = quota.New(&cfg.Limits, m)
}

// createMembershipParts creates the parts that manage membership and leadership, and the reporter.
func (n *Node) createMembershipParts(network http.RoundTripper) {
	cfg, id, life, m := &n.cfg, n.identity, n.life, n.machine
	own := &facts{cfg: cfg, identity: id, life: life, machine: m, lead: n.lead, firstJump: firstJump{cfg: cfg, machine: m}, started: time.Now()}
	n.addresses = new(addresses)
	n.copies = copies.NewGuard(copies.Config{Logger: cfg.Logger, RaftAddr: cfg.advertiseRaft(), HTTPAddr: cfg.HTTPAddr, URL: cfg.url}, id, life)
	n.locator = copies.NewLocator(n.copies)
	n.peers = peerAPI{peers.NewClient(network, cfg.HTTPTLS, cfg.SignRequest, cfg.peerTimeout(), own.stopServingIfReplaced)}
	n.monitor = peers.NewMonitor(peers.Config{
		Client: n.peers.Client, View: own.peerView, URLs: own.PeerURLs, Log: cfg.Logger,
		Probe: n.locator.ProbeMember, ProbeVoter: n.locator.ProbeVoter, Locate: n.locator.LocateMember,
	})
	n.faults = &faults{facts: own, addresses: n.addresses, differingLists: new(listFindings)}
	n.rule = leadrule.New(cfg.Election, id, life, m, n.copies, n.monitor, n.faults.gather)
	n.report = &reporter{
		facts: own, copies: n.copies, addresses: n.addresses, monitor: n.monitor, rule: n.rule,
		quotas: n.quotas, files: disk.NewLostFiles(life, cfg.Logger),
	}
	n.roster = &roster{
		cfg: cfg, identity: id, life: life, machine: m, peers: n.peers, report: n.report, copies: n.copies,
		differingLists: n.faults.differingLists, foundAt: n.monitor.URLOf,
	}
	n.transfers = &transfers{cfg: cfg, identity: id, life: life, lead: n.lead, roster: n.roster, rule: n.rule, atRaft: n.proposer.atRaft.Load}
	n.members = &membership{
		cfg: cfg, identity: id, life: life, machine: m, peers: n.peers, report: n.report, roster: n.roster, transfers: n.transfers,
		prover: copies.NewProver(n.locator, m, n.peers.Client), propose: n.proposer.propose, read: n.reader.read, changing: make(chan struct{}, 1),
	}
	n.registrar = &registrar{
		cfg: cfg, identity: id, life: life, machine: m, peers: n.peers, report: n.report,
		copies: n.copies, addresses: n.addresses, join: n.members.Join,
	}
}

// startLoopsBeforeRaft starts the background goroutines that can run before Raft does.
func (n *Node) startLoopsBeforeRaft() {
	n.wg.Go(func() { n.lead.pauses.watch(n.life.Closed, n.metrics.pauses.Inc) })
	n.wg.Go(func() { n.renewals.Run(n.life.Closed) })
	n.wg.Go(func() { n.writes.Run(n.life.Closed) })
	n.wg.Go(func() { n.releases.Run(n.life.Closed) })
	n.wg.Go(func() { n.monitor.Run(n.life.Closed) })
	n.wg.Go(func() { serveWatches(n.life.Closed, n.machine.Feed, n.checkWatchLag) })
	if n.cfg.MeasureMemory != nil {
		n.wg.Go(func() { n.quotas.WatchMemory(n.life.Closed) })
	}
	if n.identity.Dir != nil {
		n.wg.Go(func() { n.quotas.WatchDiskSpace(n.life.Closed, n.identity.Dir.Path) })
	}
	for _, c := range n.cfg.certificates() { // reload changed files even while nobody connects
		n.wg.Go(func() {
			for await.Sleep(n.life.Closed, time.Second) {
				c.ReloadIfDue()
			}
		})
	}
}

// parts are the store and the network that Raft runs on. Tests and simulations supply their own.
type parts struct {
	store     *storage.Store
	transport transport.Network
	bootstrap []datadir.Server // if not empty, and there is no log yet, form a cluster of these servers
	close     func() error
	inspector inspector // lets the simulator look inside the node; otherwise nil
}

// openParts opens the real store in the data directory, and the Raft port.
func (n *Node) openParts() (*parts, error) {
	id := n.identity.Get()
	store, err := storage.Open(storage.Options{
		Dir: n.identity.Dir, Identity: id, SaveIdentity: n.identity.Become,
		Exit: n.cfg.Exit, Log: n.cfg.Logger, DiskFull: n.metrics.diskFull, AppendSeconds: n.metrics.append,
	})
	if err != nil {
		return nil, err
	}
	network, err := transport.Open(n.cfg.RaftAddr, transport.Options{
		ClusterID: id.ClusterID, Advertise: n.cfg.advertiseRaft(), Secret: n.cfg.RaftSecret, Secrets: n.cfg.RaftSecrets, TLS: n.cfg.RaftTLS, Timeout: n.cfg.raftTimeout(), Log: n.cfg.Logger.Named("transport"),
	})
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	// The watchdog exits the process if the disk hangs. It is stopped last, after everything that may wait for
	// the disk, because a node that hangs while it stops still sends heartbeats.
	stopWatching := store.Watch(n.cfg.DiskBound, func(why string) {
		network.StopListening()
		n.cfg.Exit(why)
	})
	return &parts{
		store: store, transport: network, bootstrap: id.Bootstrap,
		close: func() error {
			err := errors.Join(network.Close(), store.Close())
			stopWatching()
			return err
		},
	}, nil
}

// startRaft opens the store and the Raft port, and starts Raft. The node's identity must already name a cluster.
func (n *Node) startRaft() error {
	p, err := n.openParts()
	if err != nil {
		return err
	}
	if err := n.startRaftOn(p); err != nil {
		return errors.Join(err, p.close())
	}
	return nil
}

// startRaftOn starts Raft on p, and then the background loops that need Raft. From then on, life.Member returns it.
func (n *Node) startRaftOn(p *parts) error {
	notify := make(chan bool, 16)
	conf := n.raftConfig(notify)
	// Raft may count an entry as committed before this node's disk has it. So before the state machine applies
	// an entry, it waits until a majority really has it on disk.
	n.machine.WaitWritten = func(index uint64) error { return p.store.WaitDurable(index, n.storedByFollowers) }
	if len(p.bootstrap) > 0 {
		var c raft.Configuration
		for _, s := range p.bootstrap {
			c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.Addr)})
		}
		if err := election.Bootstrap(conf, p.store, p.store, p.store.Snapshots, p.transport, c); err != nil {
			return fmt.Errorf("form cluster: %w", err)
		}
	}
	// The transport needs the Raft instance, which in turn needs the transport. So the instance is filled in
	// below.
	var runningRaft atomic.Pointer[raft.Raft]
	isFollower := func() bool {
		r := runningRaft.Load()
		return r != nil && r.State() == raft.Follower
	}
	n.copies.Load(p.store)
	raftTransport := transport.New(n.life.Closed, p.transport, transport.Node{
		ID: conf.LocalID, Addr: raft.ServerAddress(n.cfg.advertiseRaft()), Identity: n.locator.ElectionGuard(n.monitor),
		// CommitLimit keeps the leader from announcing a commit that depends on its own unfinished write.
		// HandleHeartbeat lets a heartbeat bypass Raft's main goroutine when that is safe.
		Now: time.Now, CommitLimit: p.store.CommitLimit, Leads: n.life.LeadsNode, Raft: runningRaft.Load, SnapshotIdle: n.cfg.raftTimeout(),
		HandleHeartbeat: func(term uint64, handle func()) bool { return p.store.HandleHeartbeat(term, isFollower, handle) },
		RefusesHandOver: n.faults.hasOtherMemberList,
	})
	var state raft.FSM = n.machine
	if p.inspector != nil {
		state = p.inspector.WrapFSM(state)
	}
	// A node that was a candidate or a new leader when it stopped may be in a crash loop, so it abstains at first.
	n.rule.NoteRestart(p.store, raftTransport.EncodePeer(conf.LocalID, raftTransport.LocalAddr()))
	snapshots := compaction.Stoppable(n.life.Closed, p.store.Snapshots)
	r, err := raft.NewRaft(conf, state, n.rule.WrapLog(p.store), election.CrashSafeVotes(p.store), snapshots, n.rule.WrapTransport(raftTransport))
	if err != nil {
		raftTransport.Close()
		return fmt.Errorf("start raft: %w", err)
	}
	if p.inspector != nil {
		p.inspector.Started(r)
	}
	runningRaft.Store(r)
	// Raft has loaded the latest snapshot by now. Refuse one that belongs to another cluster.
	var snapshotCluster string
	n.machine.View(func(s *fsm.State) { snapshotCluster = s.ClusterID() })
	if own := n.identity.Get().ClusterID; snapshotCluster != "" && snapshotCluster != own {
		return errors.Join(fmt.Errorf("the data directory's snapshot is of cluster %s, its node.json of %s", snapshotCluster, own), r.Shutdown().Error())
	}
	mb := &lifecycle.Member{Raft: r, Transport: raftTransport, Store: p.store, Notify: notify, Backoff: election.NewBackoff(r), Close: p.close}
	n.life.SetMember(mb)
	n.observeRaft(mb)
	n.startLeadingLoops(mb)
	n.startMembershipLoops(mb)
	n.startStorageLoops(mb)
	return nil
}

// storedByFollowers reports whether a majority of the voters has stored the entry at index, without counting this
// leader. term is the leader's term. A leader with a slow disk may then apply the entry without waiting for its own
// flush.
func (n *Node) storedByFollowers(index, term uint64) bool {
	mb := n.life.Member()
	if mb == nil {
		return false
	}
	// Matched is the last index that a follower has acknowledged in that term.
	stored := func(id raft.ServerID) bool { return mb.Transport.Matched(id, term) >= index }
	return mb.MajorityWithout(n.identity.Get().ID, stored)
}

// startLeadingLoops starts the loops that follow elections, do the leader's work, and make an unfit leader resign
// or hand over.
func (n *Node) startLeadingLoops(mb *lifecycle.Member) {
	work := &leaderWork{
		cfg: &n.cfg, machine: n.machine, lead: n.lead, rule: n.rule, proposer: n.proposer, waits: n.waits,
		facts: n.report.facts, maintainMembers: n.members.maintainMembers,
	}
	n.wg.Go(func() { mb.Backoff.Run(n.life.Serving) })
	n.wg.Go(func() { n.report.logElectionProblems(n.life.Closed) })
	n.wg.Go(func() { n.report.logClockProblem(n.life.Serving) })
	n.wg.Go(func() { work.followLeadership(n.life.Closed, mb) })
	n.wg.Go(func() { work.resignWhenStalled(n.life.Serving, mb, n.identity.Get().ID) })
	n.wg.Go(func() { n.transfers.handOverWhenDue(n.life.Serving, mb) })
}

// startMembershipLoops starts the loops that track who the members are, and at which addresses.
func (n *Node) startMembershipLoops(mb *lifecycle.Member) {
	n.wg.Go(func() { n.locator.ForgetOutdatedLocations(n.life.Serving, mb) })
	n.wg.Go(func() { n.roster.checkOwnMemberList(n.life.Serving, mb) })
	n.wg.Go(func() { n.copies.WatchForTwin(n.life.Serving, mb, n.peers.ShortTimeout) })
	n.wg.Go(func() { n.stopRaftIfReplaced(n.life.Serving, mb) })
	if n.identity.Dir != nil {
		n.wg.Go(func() { n.registrar.register(n.life.Serving, mb) })
	}
}

// startStorageLoops starts the loops that compact the log, report lost files and a slow disk, and retry writes to
// a full disk.
func (n *Node) startStorageLoops(mb *lifecycle.Member) {
	compacting := &compaction.Compactor{
		Thresholds: &n.cfg.Thresholds, Machine: n.machine, Propose: n.proposer.submit, Logger: n.cfg.Logger,
		LogEntries: n.metrics.logEntries, SnapshotsMissed: n.metrics.snapshotsMissed,
	}
	n.wg.Go(func() { compacting.Compact(n.life.Serving, mb) })
	n.wg.Go(func() { n.report.files.Watch(n.life.Serving, mb) })
	n.wg.Go(func() { disk.LogSlow(n.life.Closed, mb, n.cfg.Logger) })
	n.wg.Go(func() { disk.RetryWhenFull(n.life.Serving, mb) })
}

// Close hands leadership over if it can, fails the proposals in flight with ErrOutcomeUnknown, and closes the
// stores. It may be called more than once.
func (n *Node) Close() error { return n.closeOnce() }

func (n *Node) shutDown() error {
	n.life.MarkClosing()
	n.machine.Feed.End(ErrShuttingDown) // closes all watches
	exitTimer := time.AfterFunc(closeBound, func() { n.cfg.Exit("stopping has taken longer than " + closeBound.String()) })
	defer exitTimer.Stop()
	n.proposer.gate.Close(ErrShuttingDown)
	mb := n.life.Member()
	if mb != nil && mb.Raft.State() == raft.Leader {
		n.transfers.handOverBeforeStop(mb)
	}
	n.life.Close()
	n.wg.Wait()
	n.registrar.rememberOthers() // store the other members' latest URLs for the next start
	n.peers.CloseIdleConnections()
	var errs []error
	if mb = n.life.Member(); mb != nil {
		if err := mb.Raft.Shutdown().Error(); err != nil {
			errs = append(errs, fmt.Errorf("shut down raft: %w", err))
		}
		errs = append(errs, mb.Close())
	}
	if n.identity.Dir != nil {
		errs = append(errs, n.identity.Dir.Close())
	}
	return errors.Join(errs...)
}
