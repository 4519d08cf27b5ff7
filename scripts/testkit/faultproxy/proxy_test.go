package faultproxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// fakeNode numbers the requests that it gets, and names itself as the leader.
type fakeNode struct {
	address string
	asked   atomic.Int64
}

func startNode(t *testing.T) *fakeNode {
	n := new(fakeNode)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set(wire.HeaderLeader, "http://"+n.address)
		fmt.Fprintf(w, `{"count":%d,"address":%q,"request":"%s %s %s"}`,
			n.asked.Add(1), n.address, r.RequestURI, r.Header.Get(wire.HeaderIdempotencyKey), body)
	}))
	n.address = server.Listener.Addr().String()
	server.Start()
	t.Cleanup(server.Close)
	return n
}

func startProxy(t *testing.T, config Config) (*Proxy, *Front, *fakeNode) {
	node := startNode(t)
	p := New(config)
	t.Cleanup(p.Down)
	return p, openFront(t, p, node), node
}

func openFront(t *testing.T, p *Proxy, node *fakeNode) *Front {
	front := &Front{Address: fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0]), Node: node.address}
	if err := p.Open(front); err != nil {
		t.Fatal(err)
	}
	return front
}

// put makes one attempt. The status is 0 without a complete answer.
func put(ctx context.Context, front *Front, path string) *Answer {
	r, err := http.NewRequestWithContext(ctx, http.MethodPut, front.URL()+path, strings.NewReader("value"))
	if err != nil {
		panic(err)
	}
	r.Header.Set(wire.HeaderIdempotencyKey, "key")
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return &Answer{}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return &Answer{Body: body}
	}
	return &Answer{Status: resp.StatusCode, Header: resp.Header, Body: body}
}

func equal[V comparable](t *testing.T, what string, got, want V) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func contains(t *testing.T, a *Answer, want string) {
	t.Helper()
	if !strings.Contains(string(a.Body), want) {
		t.Errorf("got %d %s, want it to contain %s", a.Status, a.Body, want)
	}
}

func TestActions(t *testing.T) {
	for name, tt := range map[string]struct {
		action        Action
		status, asked int
	}{
		"pass":             {Pass, 200, 1},
		"delay":            {Delay(time.Millisecond), 200, 1},
		"reset":            {Reset, 0, 0},
		"reset afterwards": {After(Reset), 0, 1},
		"lose one success": {LoseOneSuccess(), 0, 1},
		"duplicate":        {Duplicate, 200, 2},
		"refuse":           {Refuse(wire.CodeNoLeader), 503, 0},
		"error page":       {ErrorPage(502), 502, 0},
	} {
		t.Run(name, func(t *testing.T) {
			p, front, node := startProxy(t, Config{})
			fault := p.Inject(Everything, tt.action)
			equal(t, "the client's status", put(t.Context(), front, "/k").Status, tt.status)
			x := fault.Landed(t)
			equal(t, "the recorded status", x.Status(), tt.status)
			equal(t, "requests at the node", int(node.asked.Load()), tt.asked)
			equal(t, "recorded answers", len(x.Answers()), tt.asked)
		})
	}
}

func TestOnlyOneSuccessIsLost(t *testing.T) {
	p, front, _ := startProxy(t, Config{})
	fault := p.Inject(Everything, LoseOneSuccess())
	put(t.Context(), front, "/k")
	equal(t, "the retry's answer", put(t.Context(), front, "/k").Number("count"), 2)
	equal(t, "the lost answer", fault.Applied(t).Number("count"), 1)
}

func TestEndlessActionsEndWhenTheClientHangsUp(t *testing.T) {
	for name, action := range map[string]Action{"hang": Hang, "trickle": Trickle, "delay": Delay(time.Hour)} {
		t.Run(name, func(t *testing.T) {
			p, front, node := startProxy(t, Config{})
			fault := p.Inject(Everything, action)
			ctx, hangUp := context.WithCancel(t.Context())
			answer := make(chan *Answer, 1)
			go func() { answer <- put(ctx, front, "/k") }()
			x := fault.Landed(t)
			equal(t, "closed while the client waits", x.Closed(), false)
			hangUp()
			poll.Eventually(t, "the exchange is closed", x.Closed)
			equal(t, "the client's status", (<-answer).Status, 0)
			equal(t, "requests at the node", node.asked.Load(), 0)
		})
	}
}

func TestALateRequestArrivesUnchanged(t *testing.T) {
	p, front, _ := startProxy(t, Config{})
	fault := p.Inject(Everything, Reset)
	put(t.Context(), front, "/a%2Fb/../c?d=e")
	contains(t, fault.Landed(t).Ask(t.Context()), `"/a%2Fb/../c?d=e key value"`)
}

func TestTheNewestMatchingFaultApplies(t *testing.T) {
	p, front, _ := startProxy(t, Config{Record: true})
	older := p.Inject(Changes, ErrorPage(502))
	p.Inject(First(PathEndsWith("/b")), ErrorPage(503))
	var statuses []int
	for _, path := range []string{"/a", "/b", "/b"} {
		statuses = append(statuses, put(t.Context(), front, path).Status)
	}
	older.Remove()
	statuses = append(statuses, put(t.Context(), front, "/b").Status)
	equal(t, "the statuses", fmt.Sprint(statuses), "[502 503 502 200]")
	equal(t, "hits of the older fault", len(older.Hits()), 2)
	equal(t, "requests for /b", len(p.Seen(PathEndsWith("/b"))), 3)
}

func TestABadNodeFailsEveryRequest(t *testing.T) {
	p, first, node := startProxy(t, Config{})
	second := openFront(t, p, node)
	p.Inject(BadNodes(1, PathEndsWith("/a")), Reset)
	equal(t, "before the first match", put(t.Context(), second, "/b").Status, 200)
	equal(t, "the first match", put(t.Context(), second, "/a").Status, 0)
	equal(t, "another request at that front", put(t.Context(), second, "/b").Status, 0)
	equal(t, "a match at another front", put(t.Context(), first, "/a").Status, 200)
}

func TestNodesAreHiddenOnlyOnRequest(t *testing.T) {
	for _, hide := range []bool{false, true} {
		_, front, node := startProxy(t, Config{HideNodes: hide})
		want := node.address
		if hide {
			want = front.Address
		}
		members := put(t.Context(), front, "/v1/cluster")
		contains(t, members, want)
		equal(t, "the leader", members.Header.Get(wire.HeaderLeader), "http://"+want)
		contains(t, put(t.Context(), front, "/v1/kv/k"), node.address)
	}
}

func TestAStreamIsCutAtTheChosenByte(t *testing.T) {
	p, front, _ := startProxy(t, Config{})
	p.Inject(Everything, func(x *Exchange) {
		x.Stream(func(sent []byte) bool { return strings.HasSuffix(string(sent), "count") })
	})
	equal(t, "the body", string(put(t.Context(), front, "/v1/watch").Body), `{"count`)
}

func TestDownRefusesConnectionsUntilUp(t *testing.T) {
	p, front, _ := startProxy(t, Config{})
	p.Down()
	equal(t, "the status while down", put(t.Context(), front, "/k").Status, 0)
	if err := p.Up(); err != nil {
		t.Fatal(err)
	}
	equal(t, "the status when up", put(t.Context(), front, "/k").Status, 200)
}

func TestTCPCutsEachConnectionOnce(t *testing.T) {
	p, err := NewTCP(startNode(t).address)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	equal(t, "a cut without connections", p.Cut(), false)

	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", p.Port()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: node\r\n\r\n")
	if _, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil {
		t.Fatal(err)
	}
	equal(t, "the first cut", p.Cut(), true)
	equal(t, "the second cut", p.Cut(), false)
	io.Copy(io.Discard, conn) // returns because the connection is closed
}
