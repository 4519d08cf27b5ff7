package peers

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// planEvery is how often a Monitor reads its node's View, and starts the checks that are due.
	planEvery = 100 * time.Millisecond
	// checkEvery is the pause before a check is repeated. searchEvery replaces it while the leader can't be reached.
	checkEvery  = 500 * time.Millisecond
	searchEvery = 200 * time.Millisecond
)

// A Member is a node of Raft's configuration.
type Member struct {
	ID, Name string
	URL      string // the recorded URL of its API, or "" if none is recorded
	RaftAddr string // its recorded Raft address
	Voter    bool
	// Missing is true if this node leads and the member doesn't answer it, or if the member was last found at a Raft
	// address other than the recorded one.
	Missing bool
}

// A Leader describes the leader that this node's Raft knows. The zero value means that it knows none.
type Leader struct {
	ID       string
	Term     uint64
	URL      string // the recorded URL of its API, or "" if none is recorded
	RaftAddr string // its recorded Raft address
	IsSelf   bool
}

// A View is what a node knows about its cluster without asking other nodes.
type View struct {
	Name, ID  string // this node's name and Raft id
	ClusterID string // "" if the node is in no cluster; the Monitor then checks nothing
	Leader    Leader
	Members   []Member // including this node
}

// Config is what a Monitor needs from its node. The functions must be safe for concurrent use.
type Config struct {
	Client *Client
	View   func() View
	// URLs lists all other APIs that the node has heard of.
	URLs func() []string
	// Probe checks that the member with this id answers at a Raft address. It is called only if a View has a Raft
	// address.
	Probe func(ctx context.Context, id, address string) error
	// ProbeVoter is like Probe, but also fails if the member says that it does not vote.
	ProbeVoter func(ctx context.Context, id, address string) error
	// Locate searches for the Raft address at which a member answers, and directs Raft's messages there. advertised
	// has the Raft addresses that APIs with the member's id have reported. It is called only if a View has members.
	Locate func(ctx context.Context, id string, advertised []string) error
	Log    interface{ Info(string, ...any) }
}

// A Monitor keeps running checks on the other nodes (checks.go), and publishes the results as findings. It is safe for
// concurrent use.
type Monitor struct {
	cfg      Config
	latest   atomic.Pointer[findings]
	requests atomic.Uint64 // counts the requests to this node's API, to tell whether it is busy
	recheck  atomic.Bool   // set by a request that has no route, to have the checks repeated early
}

// findings are the node's View and the latest results of all checks. Once published in Monitor.latest they are
// immutable, so readers need no lock.
type findings struct {
	View
	leaderChangedAt time.Time        // when the leader or the cluster id last changed, which discards all results
	results         map[check]result // a check is one test of one address or member
	detour          Route            // the route to use instead of the leader's recorded URL, or zero if there is none
	electing        bool             // a majority of the voters answers and knows no leader
	requestRate     requestRate
	superseded      chan struct{} // is closed when newer findings are published
}

// A report carries the outcome of one run of a check from its goroutine to Run.
type report struct {
	check check
	run   uint64 // the number that Run gave this run of the check
	outcome
}

// NewMonitor returns a new Monitor, which checks nothing until Run is called.
func NewMonitor(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg}
	m.latest.Store(&findings{leaderChangedAt: time.Now(), results: map[check]result{}, superseded: make(chan struct{})})
	return m
}

// Client returns the Client that the Monitor uses.
func (m *Monitor) Client() *Client { return m.cfg.Client }

// URLs lists all other APIs that the node has heard of.
func (m *Monitor) URLs() []string { return m.cfg.URLs() }

// Run runs the checks until ctx is done. Each check has its own goroutine, so an unresponsive node delays no other
// check.
func (m *Monitor) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	reports := make(chan report)
	var lastRunNumber uint64
	for ticks := time.Tick(planEvery); ; {
		var finished report
		select {
		case <-ctx.Done():
			return
		case finished = <-reports:
		case <-ticks:
		}
		f := m.nextFindings(finished)
		skipPause := m.recheck.Swap(false)
		due := f.pruneAndListDue(m.cfg.URLs, skipPause)
		for _, c := range due {
			lastRunNumber++
			f.results[c] = f.results[c].withRunStarted(lastRunNumber)
		}
		m.publish(f)
		for _, c := range due {
			running.Go(func() {
				r := report{c, f.results[c].activeRun, m.perform(ctx, f, c)}
				select {
				case reports <- r:
				case <-ctx.Done():
				}
			})
		}
	}
}

// nextFindings returns a copy of the latest findings, updated with the node's current View and with the report of a
// finished run. The report is zero if no run has finished.
func (m *Monitor) nextFindings(finished report) *findings {
	last := m.latest.Load()
	f := &findings{View: m.cfg.View(), requestRate: last.requestRate.updated(m.requests.Load()), superseded: make(chan struct{})}
	if f.Leader != last.Leader || f.ClusterID != last.ClusterID {
		f.leaderChangedAt = time.Now()
		f.results = map[check]result{}
		return f
	}
	f.leaderChangedAt = last.leaderChangedAt
	f.detour = last.detour
	f.results = maps.Clone(last.results)
	// Store the report only if its run is still the check's current one. The check may have been discarded meanwhile.
	if r := f.results[finished.check]; finished.run != 0 && r.activeRun == finished.run {
		f.results[finished.check] = r.withRunFinished(finished.outcome)
	}
	return f
}

// publish chooses the detour, makes f the latest findings, and wakes the goroutines that wait for new findings.
func (m *Monitor) publish(f *findings) {
	before := f.detour
	f.detour = f.chooseDetour()
	f.electing = f.isElecting()
	isNewDetour := f.detour.URL != before.URL && f.detour.URL != ""
	leaderURLUnrecorded := f.Leader.ID != "" && f.Leader.URL == ""
	if isNewDetour && !leaderURLUnrecorded {
		m.cfg.Log.Info("forwarding by a detour", "leader", f.detour.Leader, "through", f.detour.URL)
	}
	previous := m.latest.Swap(f)
	close(previous.superseded)
}
