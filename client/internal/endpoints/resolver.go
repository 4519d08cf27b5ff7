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
	// The DNS names in use are looked up every lookupEvery. A node's failure causes an earlier lookup, but lookups of a
	// name are at least minLookupPause apart.
	lookupEvery    = 30 * time.Second
	minLookupPause = time.Second
	lookupTimeout  = 30 * time.Second
	// lookupWait is how long a dial waits for the first lookup of a name. The lookup itself continues after that.
	lookupWait = 1500 * time.Millisecond
	// nextServerAfter is how long to wait for a name server before also asking the next one. The system's resolver
	// would wait five seconds.
	nextServerAfter = 500 * time.Millisecond
	maxNameServers  = 3         // as in resolv.conf
	maxAddresses    = 32        // further addresses of a name are ignored
	forgetNameAfter = time.Hour // a name that was not looked up for this long may be dropped from the cache
)

// A resolver is a DNS cache. It looks names up in the background, and keeps the last good addresses of each name. So a
// slow or failing name server does not delay requests such as renewals.
type resolver struct {
	tasks      *background.Group                 // the client's goroutines; stopped when the client is closed
	onResolved func(name string, addrs []string) // called after each successful lookup

	mu      sync.Mutex         // guards records, and each of them
	records map[string]*record // by name
}

// A record is what is known about one DNS name.
type record struct {
	addrs   []string      // from the last successful lookup; nil if there was none
	err     error         // the error of the last lookup
	began   time.Time     // when the last lookup began
	running chan struct{} // closed when the running lookup ends; nil if none is running
}

// state returns a copy of the name's record, or the zero record for an unknown name.
func (r *resolver) state(name string) record {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.records[name]; rec != nil {
		return *rec
	}
	return record{}
}

// addresses returns the cached IP addresses of name, and starts a lookup to refresh them. It waits for the lookup only
// if the name has no addresses yet, and then for at most lookupWait.
func (r *resolver) addresses(ctx context.Context, name string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupWait)
	defer cancel()
	clientOpen := r.refresh(name) // false if the client is closed
	rec := r.state(name)
	switch {
	case rec.addrs != nil: // no need to wait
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

// refresh starts a background lookup of name, unless one is running or began less than minLookupPause ago. It returns
// false if the client is closed.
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

// update looks name up, and stores the result in rec. After a failure, rec keeps its earlier addresses.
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

// lookUp returns the IP addresses of name. It asks the system's resolver first. While that has not answered, it also
// asks the second and then the third name server, at intervals of nextServerAfter. The first success wins. Only the
// system's resolver can make the lookup fail, as by reporting that the name does not exist.
func lookUp(ctx context.Context, name string) ([]string, error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	results := make(chan record, maxNameServers)
	const sendFailure, dropFailure = true, false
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
	asking.Go(func() { query(net.DefaultResolver, sendFailure) })
	tick := time.NewTicker(nextServerAfter)
	defer tick.Stop()
	for skip := 1; ; skip++ { // skip is how many name servers the next query leaves out
		select {
		case found := <-results:
			return found.addrs, found.err
		case <-tick.C:
			if skip < maxNameServers {
				asking.Go(func() { query(skippingServers(skip), dropFailure) })
			}
		}
	}
}

// skippingServers returns a resolver that skips the first count name servers. Go's resolver dials the servers in turn.
// This Dial function fails for the first count different servers that it sees, so the resolver moves on to the next.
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
