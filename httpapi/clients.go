package httpapi

import (
	"maps"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"fencepost/cluster/certs"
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

	nameWarnings *rate.Limiter // so that clients can't fill the log
}

func newClients() *clients {
	return &clients{open: map[string]int{}, rates: map[string]*rate.Limiter{}, nameWarnings: rate.NewLimiter(rate.Every(time.Minute), 10)}
}

// idleRates is how many clients are remembered that have not sent anything lately.
const idleRates = 1000

// client is who sends this request. What another node forwards for nobody is that node's.
func (x *exchange) client() string {
	if x.caller != "" {
		return x.caller
	}
	return certs.HostOf(x.r.RemoteAddr)
}

// withinRate answers 429 to a client that sends too many requests. What keeps or ends a lease is
// refused last: half of a client's allowance is for that alone.
func (x *exchange) withinRate() bool {
	most := x.h.limits.ClientRate
	if most == 0 || x.node || x.forwarded() {
		return true // the node that took it has counted it
	}
	if x.route.template == "/livez" || x.route.template == "/readyz" {
		return true // else who sends too much from the address of a probe has the node restarted
	}
	l := x.h.clients.rate(x.client(), most)
	if (x.keepsLeases() || l.Tokens() > float64(most)) && l.Allow() {
		return true
	}
	x.h.clients.noteThrottled(x.client())
	return x.refuse(wire.CodeTooManyRequests, "more than "+strconv.Itoa(most)+" requests a second: send fewer, or raise --max-client-rate")
}

func (c *clients) noteThrottled(client string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.throttled, c.throttledAt = client, time.Now()
}

// keepsLeases says whether the request renews leases or gives them back.
func (x *exchange) keepsLeases() bool {
	switch x.route.template {
	case "/v1/renew", "/v1/leases/{name}/renew", "/v1/leases/{name}/release", "/v1/leases/{name}/cancel":
		return true
	}
	return false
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

// stay lets a request stay open for as long as its client likes, a watch or one that waits for a
// lease, until end is called. It answers 429 if the client has too many of them.
func (x *exchange) stay() (end func(), ok bool) {
	if x.forwarded() {
		return func() {}, true
	}
	c, client, most := x.h.clients, x.client(), x.h.limits.ClientOpen
	if !c.add(client, most) {
		return nil, x.refuse(wire.CodeTooManyRequests, "this client has "+strconv.Itoa(most)+" watches and waiting requests at this node: close some, use another node, or raise --max-client-open")
	}
	return func() { c.remove(client) }, true
}

func (c *clients) add(client string, most int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[client] >= most {
		return false
	}
	c.open[client]++
	return true
}

func (c *clients) remove(client string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[client]--; c.open[client] == 0 {
		delete(c.open, client)
	}
}
