package httpapi

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/admission"
	"fencepost/scripts/testkit/bubble"
)

// fill takes all places of a class for a second, as if for requests with a body of so many bytes.
func fill(a *api, class admission.Class, bytes int) (taken []*admission.Ticket) {
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	for {
		ticket := &admission.Ticket{Control: a.handler.admission}
		if ticket.AwaitSlot(noWait, class, bytes, func() uint64 { return 0 }, func() {}) != nil {
			return taken
		}
		taken = append(taken, ticket)
	}
}

// crowd is fill, with as many others in line: so whoever comes now gets no turn in time.
func crowd(a *api, class admission.Class) {
	for i := range fill(a, class, 0) {
		go (&admission.Ticket{Control: a.handler.admission, Client: fmt.Sprint(i)}).AwaitSlot(context.Background(), class, 0, nil, func() {})
	}
	synctest.Wait()
}

// While as many requests are at work as may be, leases are renewed, released and cancelled all
// the same. Others wait, and are told to come back later; nothing of them has happened.
func TestP7_RenewalsWaitForNoOtherWork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newAPI(t)
		token := a.acquireToken("l")
		fill(a, admission.Common, 0)
		fill(a, admission.Keys, 0)
		began := time.Now()
		a.do("POST", "/v1/leases/l/renew", `{"token":`+token10(token)+`}`).is(200, "")
		a.do("POST", "/v1/renew", `{"leases":[{"name":"l","token":`+token10(token)+`}]}`).is(200, "")
		a.do("POST", "/v1/leases/l/cancel", "", "Idempotency-Key", "k").is(200, "")
		if took := time.Since(began); took > 0 {
			t.Errorf("they waited %s", took)
		}
		before := a.node.index()
		for _, method := range []string{"PUT", "DELETE", "GET"} {
			time.Sleep(3 * time.Second) // all places are free again
			crowd(a, admission.Keys)
			began = time.Now()
			got := a.do(method, "/v1/kv/k", "", "Fencing-Token", token10(token)).is(503, "overloaded")
			if waited := time.Since(began); got.header.Get("Retry-After") == "" || a.node.index() != before || waited < admission.WaitBound || waited > 2*admission.WaitBound {
				t.Errorf("%s: %d entries more, after %s, with headers %v", method, a.node.index()-before, waited, got.header)
			}
		}
		fill(a, admission.Common, 0)
		began = time.Now()
		a.do("POST", "/v1/leases/l/release", `{"token":`+token10(token)+`}`).is(200, "").has("released", true)
		if took := time.Since(began); took > 0 {
			t.Errorf("the release waited %s", took)
		}
		a.do("GET", "/v1/kv/k", "").is(404, "not_found")
	})
}

// Any number of requests may wait for a lease, and others still get their turn.
func TestP7_LongWaitsTakeNoPlace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newAPI(t)
		token := a.acquireToken("l")
		const waiters = 3 * admission.CommonSlots
		done := make(chan *answer, waiters)
		for i := range waiters {
			go func() {
				done <- a.do("POST", "/v1/leases/l/acquire", fmt.Sprintf(`{"holder":"w%d","wait_ms":60000}`, i))
			}()
		}
		synctest.Wait()
		a.do("GET", "/v1/leases/l", "").is(200, "").has("queue_length", waiters)
		a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token10(token)).is(200, "")
		a.node.pass(60_000)
		for range waiters {
			<-done
		}
	})
}

// However many batches of dead renewals wait, one with live leases goes before them, and the
// one whose lease ends first before all.
func TestP7_LiveBatchesGoFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newAPI(t)
		batch := func(name string, token uint64) string {
			return `{"leases":[{"name":"` + name + `","token":` + token10(token) + `},{"name":"dead","token":1}]}` + strings.Repeat(" ", admission.SmallBytes)
		}
		long := a.do("POST", "/v1/leases/long/acquire", `{"holder":"h","ttl_ms":60000}`).is(200, "").number("token")
		short := a.do("POST", "/v1/leases/short/acquire", `{"holder":"h","ttl_ms":5000}`).is(200, "").number("token")
		taken := fill(a, admission.Batch, admission.SmallBytes+1)
		var order []string
		a.node.seeRenew = func(rs []*fsmpb.Renewal) { order = append(order, rs[0].Name) }
		var sent []string
		done := make(chan *answer, 100)
		send := func(body string) {
			sent = append(sent, body)
			go func() { done <- a.do("POST", "/v1/renew", body) }()
			synctest.Wait()
		}
		for i := range 98 {
			send(batch(fmt.Sprintf("dead%020d", i), 1))
		}
		send(batch("long", long))
		send(batch("short", short))
		taken[0].End() // one place, so they are served one after the other
		for range sent {
			(<-done).is(200, "")
		}
		if want := []string{"short", "long", fmt.Sprintf("dead%020d", 0)}; !slices.Equal(order[:3], want) {
			t.Errorf("the first three are %v, want %v", order[:3], want)
		}
	})
}

// readEvery asks for a value and reads a piece of the answer every so often.
func (p *pipes) readEvery(ctx context.Context, every time.Duration) (bytes int, err error) {
	client, err := p.dial(ctx, "", "")
	if err != nil {
		return 0, err
	}
	defer client.Close()
	if _, err := io.WriteString(client, "GET /v1/kv/large HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"); err != nil {
		return 0, err
	}
	for piece := make([]byte, pieceBytes); ; {
		n, err := io.ReadFull(client, piece)
		if bytes += n; err != nil {
			return bytes, err
		}
		time.Sleep(every)
	}
}

// A reader that is slow gets all of a large answer, however long that takes. One that has
// stopped is cut off.
func TestP15_SlowReadersAreServedAndStoppedOnesCut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newAPI(t)
		value := strings.Repeat("v", 512<<10)
		a.do("PUT", "/v1/kv/large", value, "Fencing-Token", token10(a.acquireToken("l"))).is(200, "")
		p := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		server := NewServer(a.handler)
		served := make(chan error, 1)
		go func() { served <- server.Serve(p) }()
		if n, err := p.readEvery(t.Context(), defaultPieceTimeout-time.Second); n < len(value) {
			t.Errorf("the slow reader got %d bytes, %v", n, err)
		}
		if n, err := p.readEvery(t.Context(), defaultPieceTimeout+time.Second); n > 3*pieceBytes || err == nil {
			t.Errorf("the reader that had stopped got %d bytes, %v", n, err)
		}
		server.Close()
		<-served
	})
}

// Only so many backups are uploaded at a time; another one is told to come back, and not read.
func TestP15_UploadsAreBounded(t *testing.T) {
	a := newAPI(t)
	var last admission.Ticket
	for range admission.Uploads {
		last = admission.Ticket{Control: a.handler.admission}
		last.CountUpload()
	}
	a.do("POST", "/v1/snapshot/restore", "no backup").is(429, "too_many_requests")
	last.End()
	a.do("POST", "/v1/snapshot/restore", "no backup").is(400, "invalid_request")
}

// A client with very short leases is not always ahead of the others: leases that end soon are
// equally urgent, and then clients are served in turn.
func TestP7_ShortLeasesAreNotAlwaysFirst(t *testing.T) {
	a := newGuardedAPI(t, nil)
	urgency := func(ttl string) uint64 {
		token := a.do("POST", "/v1/leases/jobs/"+ttl+"/acquire", `{"holder":"h","ttl_ms":`+ttl+`}`, "Authorization", bearer("worker")).is(200, "").number("token")
		return a.handler.service.Urgency(t.Context(), "jobs/"+ttl, []byte(`{"token":`+token10(token)+`}`))
	}
	short, soon, later := urgency("100"), urgency("3000"), urgency("60000")
	if short != soon || soon >= later {
		t.Errorf("urgency %d of 100 ms, %d of 3 s, %d of a minute", short, soon, later)
	}
}
