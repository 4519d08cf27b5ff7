package peers

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// planEvery is how often a Monitor looks at its node, and starts the checks that are due.
	planEvery = 100 * time.Millisecond
	// checkEvery is the pause before a check is repeated, and searchEvery that while the leader is out of reach.
	checkEvery  = 500 * time.Millisecond
	searchEvery = 200 * time.Millisecond
)

// A Member is a node of Raft's configuration.
type Member struct {
	ID, Name string
	URL      string // recorded; "": none is
	RaftAddr string // recorded
	Voter    bool
	// Missing says that it doesn't answer this leader, or was last found at another address.
	Missing bool
}

// A Leader is the one that a node's Raft knows. The zero value is none.
type Leader struct {
	ID       string
	Term     uint64
	URL      string // recorded; "": none is
	RaftAddr string // recorded
	IsSelf   bool
}

// A View is what a node knows without asking anybody.
type View struct {
	Name, ID  string
	ClusterID string // "": there is nothing to check
	Leader    Leader
	Members   []Member // including this node
}

// Config has what a Monitor needs of its node. Any goroutine calls the functions.
type Config struct {
	Client *Client
	View   func() View
	// URLs lists all other APIs that the node has heard of.
	URLs func() []string
	// Probe checks that a member answers Raft at an address. It is called only if a View has a Raft address.
	Probe func(ctx context.Context, id, address string) error
	// ProbeVoter is like Probe, but also fails if the member says that it does not vote.
	ProbeVoter func(ctx context.Context, id, address string) error
	// Locate directs Raft's messages to where a member answers. advertised are the Raft addresses
	// that APIs with its id have given. It is called only if a View has members.
	Locate func(ctx context.Context, id string, advertised []string) error
	Log    interface{ Info(string, ...any) }
}

// A Monitor keeps checking the other nodes. Its methods may be called from any goroutine.
type Monitor struct {
	cfg      Config
	latest   atomic.Pointer[findings]
	requests atomic.Uint64 // see NoteRequest
	recheck  atomic.Bool   // see Reroute
}

// findings are the latest results of all checks. Published ones don't change.
type findings struct {
	View
	since    time.Time // when the leader last changed, which voids all results
	results  map[check]result
	detour   Route
	electing bool // see isElecting
	load     requestRate
	next     chan struct{} // closed when there are newer findings
}

// A report is how one run of a check has ended.
type report struct {
	check check
	run   uint64
	outcome
}

// NewMonitor makes a Monitor, which checks nothing before Run is called.
func NewMonitor(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg}
	m.latest.Store(&findings{since: time.Now(), results: map[check]result{}, next: make(chan struct{})})
	return m
}

// Client returns the Client that the Monitor uses.
func (m *Monitor) Client() *Client { return m.cfg.Client }

// URLs lists all other APIs that the node has heard of.
func (m *Monitor) URLs() []string { return m.cfg.URLs() }

// Run checks until ctx ends. Each check has its own goroutine, so a silent node delays no other.
func (m *Monitor) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	reports := make(chan report)
	var runs uint64
	for ticks := time.Tick(planEvery); ; {
		var ended report
		select {
		case <-ctx.Done():
			return
		case ended = <-reports:
		case <-ticks:
		}
		f := m.nextFindings(ended)
		due := f.plan(m.cfg.URLs, m.recheck.Swap(false))
		for _, c := range due {
			runs++
			f.results[c] = f.results[c].started(runs)
		}
		m.publish(f)
		for _, c := range due {
			running.Go(func() {
				r := report{c, f.results[c].run, m.perform(ctx, f, c)}
				select {
				case reports <- r:
				case <-ctx.Done():
				}
			})
		}
	}
}

// nextFindings copies the latest ones, and adds the node's present view and a report, which may be zero.
func (m *Monitor) nextFindings(ended report) *findings {
	last := m.latest.Load()
	f := &findings{View: m.cfg.View(), load: last.load.updated(m.requests.Load()), next: make(chan struct{})}
	if f.Leader != last.Leader || f.ClusterID != last.ClusterID {
		f.since = time.Now()
		f.results = map[check]result{}
		return f
	}
	f.since = last.since
	f.detour = last.detour
	f.results = maps.Clone(last.results)
	if r := f.results[ended.check]; ended.run != 0 && r.run == ended.run {
		f.results[ended.check] = r.finished(ended.outcome)
	}
	return f
}

func (m *Monitor) publish(f *findings) {
	before := f.detour
	f.detour = f.chooseDetour()
	f.electing = f.isElecting()
	if f.detour.URL != before.URL && f.detour.URL != "" && (f.Leader.ID == "" || f.Leader.URL != "") {
		m.cfg.Log.Info("forwarding by a detour", "leader", f.detour.Leader, "through", f.detour.URL)
	}
	close(m.latest.Swap(f).next)
}
