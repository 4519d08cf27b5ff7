package endpoints

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"fencepost/client/internal/background"
)

const (
	// Names in use are looked up every lookupEvery, and after a failure, but at most every minLookupPause.
	lookupEvery    = 30 * time.Second
	minLookupPause = time.Second
	lookupTimeout  = 30 * time.Second
	// lookupWait is how long a connection waits for the first addresses of a name. The lookup goes on.
	lookupWait = 1500 * time.Millisecond
	// nextServerAfter is when the next name server is asked, too. The system waits five seconds.
	nextServerAfter = 500 * time.Millisecond
	maxNameServers  = 3  // as in resolv.conf
	maxAddresses    = 32 // of one name
	forgetNameAfter = time.Hour
)

// resolver looks names up in the background, and keeps the last good addresses of each.
type resolver struct {
	tasks      *background.Group
	onResolved func(name string, addrs []string) // called after each successful lookup

	mu      sync.Mutex // guards records, and each of them
	records map[string]*record
}

type record struct {
	addrs   []string
	err     error         // of the last lookup
	began   time.Time     // the last lookup
	running chan struct{} // closed when the lookup ends; nil: none runs
}

// state is a copy of the name's record.
func (r *resolver) state(name string) record {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.records[name]; rec != nil {
		return *rec
	}
	return record{}
}

// addresses returns those of a name. It waits only if the name has never had any.
func (r *resolver) addresses(ctx context.Context, name string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupWait)
	defer cancel()
	clientOpen := r.refresh(name) // false if the client is closed
	rec := r.state(name)
	switch {
	case rec.addrs != nil:
	// A closed client can still make calls, but runs nothing in the background. So do the lookup in this goroutine.
	case !clientOpen:
		return lookUp(ctx, name)
	case rec.running != nil:
		select {
		case <-rec.running:
			rec = r.state(name)
		case <-ctx.Done():
		}
	}
	switch {
	case rec.addrs != nil:
		return rec.addrs, nil
	case rec.err != nil:
		return nil, rec.err
	}
	return nil, &net.DNSError{Name: name, Err: "no name server has answered yet", IsTimeout: true}
}

// refresh starts a lookup, unless one runs or has just run. False: the client is closed.
func (r *resolver) refresh(name string) bool {
	if r.tasks.Stopped() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := r.records[name]
	if rec == nil {
		maps.DeleteFunc(r.records, func(_ string, old *record) bool { return time.Since(old.began) > forgetNameAfter })
		rec = new(record)
		r.records[name] = rec
	}
	if rec.running != nil || time.Since(rec.began) < minLookupPause {
		return true
	}
	started := r.tasks.Start(func() { r.update(name, rec) })
	if !started {
		return false
	}
	rec.began = time.Now()
	rec.running = make(chan struct{})
	return true
}

func (r *resolver) update(name string, rec *record) {
	addrs, err := lookUp(r.tasks.Context(), name)
	if err == nil {
		r.onResolved(name, addrs)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	rec.err = err
	if err == nil {
		rec.addrs = addrs
	}
	close(rec.running)
	rec.running = nil
}

// lookUp asks the system's resolver, and the later name servers while that is silent.
// Only the system's resolver can say that a name does not exist.
func lookUp(ctx context.Context, name string) ([]string, error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	results := make(chan record, maxNameServers)
	// query asks one resolver. It sends a success to results, and a failure only if reportFailure is true.
	query := func(r *net.Resolver, reportFailure bool) {
		ips, err := r.LookupIPAddr(ctx, name)
		found := record{err: err}
		for _, ip := range ips[:min(len(ips), maxAddresses)] {
			found.addrs = append(found.addrs, ip.String())
		}
		if err == nil && len(ips) == 0 {
			found.err = &net.DNSError{Name: name, Err: "no address", IsNotFound: true}
		}
		if found.err == nil || reportFailure {
			results <- found
		}
	}
	asking.Go(func() { query(net.DefaultResolver, true) })
	tick := time.NewTicker(nextServerAfter)
	defer tick.Stop()
	for skip := 1; ; skip++ {
		select {
		case found := <-results:
			return found.addrs, found.err
		case <-tick.C:
			if skip < maxNameServers {
				asking.Go(func() { query(skippingServers(skip), false) })
			}
		}
	}
}

// skippingServers is a resolver that passes over the first count name servers.
func skippingServers(count int) *net.Resolver {
	dial := net.DefaultResolver.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	var mu sync.Mutex // guards skipped
	var skipped []string
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, server string) (net.Conn, error) {
		mu.Lock()
		if len(skipped) < count && !slices.Contains(skipped, server) {
			skipped = append(skipped, server)
		}
		skip := slices.Contains(skipped, server)
		mu.Unlock()
		if skip {
			return nil, errors.New("name server skipped")
		}
		return dial(ctx, network, server)
	}}
}
