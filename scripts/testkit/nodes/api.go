package nodes

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// API calls a test's cluster with plain HTTP, so that a test of the server does not depend on a client.
// Its requests carry Access.Token, if that is set.
type API struct {
	cluster *Cluster
	t       testing.TB
}

// Do retries a request at one running node after the other, until the status is below 500.
// All attempts have the same idempotency key. header holds names and values in turn.
func (a API) Do(method, path, body string, header ...string) (reply Reply) {
	a.t.Helper()
	all := slices.Concat([]string{"Idempotency-Key", rand.Text()}, a.authorization(), header)
	attempts := 0
	poll.Eventually(a.t, method+" "+path+" is answered", func() bool {
		n := a.cluster.Nodes[attempts%len(a.cluster.Nodes)]
		attempts++
		if !n.Running() {
			return false
		}
		reply = n.Do(method, path, body, all...)
		return reply.Err == nil && reply.Status < http.StatusInternalServerError
	})
	return reply
}

func (a API) authorization() (header []string) {
	if a.cluster.Token == "" {
		return nil
	}
	return []string{"Authorization", "Bearer " + a.cluster.Token}
}

// Acquire gets a lease for the holder "test", and returns its token. A refusal ends the test.
func (a API) Acquire(name string, ttl time.Duration) uint64 {
	a.t.Helper()
	reply := a.Do("POST", "/v1/leases/"+name+"/acquire", fmt.Sprintf(`{"holder":"test","ttl_ms":%d}`, ttl.Milliseconds()))
	if reply.Status != http.StatusOK || reply.Number("token") == 0 {
		a.t.Fatalf("acquire %s: %s", name, reply)
	}
	return reply.Number("token")
}

// Release releases a lease.
func (a API) Release(name string, token uint64) Reply {
	a.t.Helper()
	return a.Do("POST", "/v1/leases/"+name+"/release", fmt.Sprintf(`{"token":%d}`, token))
}

// Put writes a key with a fencing token.
func (a API) Put(key string, token uint64, value string, header ...string) Reply {
	a.t.Helper()
	return a.Do("PUT", "/v1/kv/"+key, value, append(header, "Fencing-Token", fmt.Sprint(token))...)
}

// FillKeys writes the keys prefix0, prefix1 and so on, each with the value "value".
func (a API) FillKeys(token uint64, prefix string, count int) {
	a.t.Helper()
	const batch = 128
	for from := 0; from < count; from += batch {
		txn := wire.TxnRequest{Token: token}
		for i := from; i < min(from+batch, count); i++ {
			txn.Ops = append(txn.Ops, wire.TxnOp{Op: wire.OpPut, Key: fmt.Sprint(prefix, i), ValueBase64: new("dmFsdWU=")})
		}
		body, err := json.Marshal(txn)
		if err != nil {
			a.t.Fatal(err)
		}
		a.Do("POST", "/v1/txn", string(body))
	}
}

// AwaitQueue waits until a lease has exactly this many waiters.
func (a API) AwaitQueue(name string, length uint64) {
	a.t.Helper()
	poll.Eventually(a.t, fmt.Sprintf("%d wait for %s", length, name), func() bool {
		return a.Do("GET", "/v1/leases/"+name, "").Number("queue_length") == length
	})
}

// AwaitKey waits until a node's own replica has this value.
func (a API) AwaitKey(n *Node, key, value string) {
	a.t.Helper()
	poll.Eventually(a.t, n.Name+" has "+key, func() bool {
		got, err := n.get(a.t.Context(), "/v1/kv/"+key+"?consistency=stale", replyTimeout)
		return err == nil && string(got) == value
	})
}

// Metric returns the value of a node's metric that has no labels. It waits for a busy node to answer. The test ends if
// the node lacks the metric.
func (a API) Metric(n *Node, name string) int {
	a.t.Helper()
	var scrape Reply
	poll.Eventually(a.t, n.Name+" serves its metrics", func() bool {
		scrape = n.Do("GET", "/metrics", "", a.authorization()...)
		return scrape.Err == nil && scrape.Status == http.StatusOK
	})
	for line := range strings.Lines(string(scrape.Raw)) {
		text, found := strings.CutPrefix(line, name+" ")
		if !found {
			continue
		}
		value, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
		if err != nil {
			a.t.Fatal(err)
		}
		return int(value)
	}
	a.t.Fatalf("%s has no metric %s", n.Name, name)
	return 0
}
