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

// This file has the limits for each client: its request rate (--max-client-rate), and how many long-lived requests it
// may keep open (--max-client-open).
//
// A Ticket stands for one request. Its Client is the sender, and its End frees all that the request holds. "Token" here
// means a token of a rate limiter's bucket, and never a fencing token.

// clients tracks what each client uses, so that none takes what the others need. A client is a principal or, if the
// request is not authenticated, its address.
type clients struct {
	mu    sync.Mutex               // guards what follows
	open  map[string]int           // the number of long-lived requests, by client
	rates map[string]*rate.Limiter // a token bucket for each client

	throttled   string // the client that was last refused for exceeding its rate
	throttledAt time.Time
}

// pruneLimitersAt is the number of rate limiters from which those of idle clients are deleted.
const pruneLimitersAt = 1000

// CheckRate returns an error if the client sends more than perSecond requests a second. Zero means no limit.
//
// The client's token bucket holds 2*perSecond tokens. Only renewals, releases and cancels may use the last half of
// them, so those requests are refused last.
func (t *Ticket) CheckRate(class Class, perSecond int) error {
	if perSecond == 0 || class == Probe {
		return nil
	}
	c := &t.Control.clients
	limiter := c.rate(t.Client, perSecond)
	mayTakeToken := class.RenewsOrEndsLeases() || limiter.Tokens() > float64(perSecond)
	if mayTakeToken && limiter.Allow() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.throttled, c.throttledAt = t.Client, time.Now()
	return problem.New(wire.CodeTooManyRequests, "more than "+strconv.Itoa(perSecond)+" requests a second: send fewer, or raise --max-client-rate")
}

// rate returns the client's rate limiter, and creates it if there is none.
func (c *clients) rate(client string, perSecond int) *rate.Limiter {
	c.mu.Lock()
	defer c.mu.Unlock()
	limiter := c.rates[client]
	if limiter == nil {
		if len(c.rates) >= pruneLimitersAt {
			// A limiter with a full bucket is the same as a new one, so deleting it loses nothing.
			maps.DeleteFunc(c.rates, func(_ string, limiter *rate.Limiter) bool { return limiter.Tokens() >= float64(limiter.Burst()) })
		}
		limiter = rate.NewLimiter(rate.Limit(perSecond), 2*perSecond)
		c.rates[client] = limiter
	}
	return limiter
}

// CountLongLived counts the request as a watch or a wait for a lease until End. It returns an error if the client
// already has limit such requests open.
func (t *Ticket) CountLongLived(limit int) error {
	return t.countOpen(limit, "watches and waiting requests")
}

// CountStream is like CountLongLived, but for a stream. Streams are counted under a separate client name, so that they
// don't use up the client's limit for watches and waits.
func (t *Ticket) CountStream(limit int) error {
	t.Client += " (streams)"
	return t.countOpen(limit, "streams")
}

// countOpen implements CountLongLived and CountStream. what names the counted requests in the refusal.
func (t *Ticket) countOpen(limit int, what string) error {
	c := &t.Control.clients
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[t.Client] >= limit {
		return problem.New(wire.CodeTooManyRequests, "this client has "+strconv.Itoa(limit)+" "+what+" at this node: close some, use another node, or raise --max-client-open")
	}
	c.open[t.Client]++
	t.isLongLived = true
	return nil
}

// remove stops counting one long-lived request of the client.
func (c *clients) remove(client string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[client]--
	if c.open[client] == 0 {
		delete(c.open, client)
	}
}

// ThrottledFor is a period after each refusal by --max-client-rate. During it, Usages reports that limit as fully used.
const ThrottledFor = 10 * time.Second

// Usages reports how much of --max-client-open (maxOpen) and --max-client-rate (maxRate) is used. For each limit, it
// reports the client that uses most of it. The rate is left out if it has no limit.
func (a *Control) Usages(maxOpen, maxRate int) []cluster.Usage {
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
	list := []cluster.Usage{open.Usage(uint64(used), uint64(maxOpen), busiest)}
	if maxRate == 0 {
		return list
	}
	busiest, used = "", 0
	for client, limiter := range c.rates {
		// The tokens missing from the bucket estimate the rate. The estimate is capped below the limit, so that the
		// limit shows as fully used only after a refusal.
		if n := min(maxRate-1, int(float64(limiter.Burst())-limiter.Tokens())); n > used {
			busiest, used = client, n
		}
	}
	if time.Since(c.throttledAt) < ThrottledFor {
		busiest, used = c.throttled, maxRate
	}
	rate := cluster.Limit{Name: "max-client-rate", Unit: "requests", Remedy: "Make that client send fewer requests a second, or raise --max-client-rate"}
	return append(list, rate.Usage(uint64(used), uint64(maxRate), busiest))
}
