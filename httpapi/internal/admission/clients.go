package admission

import (
	"maps"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"fencepost/cluster"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// clients sees to it that no client takes what the others need. A client is a principal or, where
// nobody has authenticated, an address. Who has to wait for a place is served in turn with the
// other clients (see places).
type clients struct {
	mu    sync.Mutex // guards what follows
	open  map[string]int
	rates map[string]*rate.Limiter

	throttled   string // the client that last exceeded its rate
	throttledAt time.Time
}

// idleRates is how many clients are remembered that have not sent anything lately.
const idleRates = 1000

// WithinRate refuses a client that sends more than most requests a second; 0: any number. What keeps
// or ends a lease is refused last: half of a client's allowance is for that alone.
func (t *Ticket) WithinRate(class Class, most int) error {
	if most == 0 || class == Probe {
		return nil
	}
	c := &t.Control.clients
	l := c.rate(t.Client, most)
	if (class.keepsLeases() || l.Tokens() > float64(most)) && l.Allow() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.throttled, c.throttledAt = t.Client, time.Now()
	return problem.New(wire.CodeTooManyRequests, "more than "+strconv.Itoa(most)+" requests a second: send fewer, or raise --max-client-rate")
}

func (c *clients) rate(client string, perSecond int) *rate.Limiter {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.rates[client]
	if l == nil {
		if len(c.rates) >= idleRates {
			maps.DeleteFunc(c.rates, func(_ string, l *rate.Limiter) bool { return l.Tokens() >= float64(l.Burst()) })
		}
		l = rate.NewLimiter(rate.Limit(perSecond), 2*perSecond)
		c.rates[client] = l
	}
	return l
}

// Stay lets a request stay open for as long as its client likes, a watch or one that waits for a
// lease, unless the client has most of them already.
func (t *Ticket) Stay(most int) error { return t.stay(most, "watches and waiting requests") }

// StayAsStream is Stay for a stream. Streams are counted apart, so that they take no room from the
// client's watches and waits.
func (t *Ticket) StayAsStream(most int) error {
	t.Client += " (streams)"
	return t.stay(most, "streams")
}

func (t *Ticket) stay(most int, what string) error {
	c := &t.Control.clients
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[t.Client] >= most {
		return problem.New(wire.CodeTooManyRequests, "this client has "+strconv.Itoa(most)+" "+what+" at this node: close some, use another node, or raise --max-client-open")
	}
	c.open[t.Client]++
	t.stays = true
	return nil
}

func (c *clients) remove(client string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[client]--
	if c.open[client] == 0 {
		delete(c.open, client)
	}
}

// ThrottledFor is how long --max-client-rate shows as full after it has refused a request.
const ThrottledFor = 10 * time.Second

// Usages are the limits for each client, as the busiest client of this node uses them.
func (a *Control) Usages(mostOpen, mostRate int) []cluster.Usage {
	c := &a.clients
	c.mu.Lock()
	defer c.mu.Unlock()
	busiest, used := "", 0
	for client, n := range c.open {
		if n > used {
			busiest, used = client, n
		}
	}
	open := cluster.Limit{Name: "max-client-open", Unit: "requests", Remedy: "Close watches, waiting requests or streams of that client, use another node, or raise --max-client-open"}
	list := []cluster.Usage{open.Usage(uint64(used), uint64(mostOpen), busiest)}
	if mostRate == 0 {
		return list
	}
	busiest, used = "", 0
	for client, l := range c.rates {
		if n := min(mostRate-1, int(float64(l.Burst())-l.Tokens())); n > used { // full only after a refusal
			busiest, used = client, n
		}
	}
	if time.Since(c.throttledAt) < ThrottledFor {
		busiest, used = c.throttled, mostRate
	}
	rate := cluster.Limit{Name: "max-client-rate", Unit: "requests", Remedy: "Make that client send fewer requests a second, or raise --max-client-rate"}
	return append(list, rate.Usage(uint64(used), uint64(mostRate), busiest))
}
