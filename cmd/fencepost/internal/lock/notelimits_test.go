//go:build unix

package lock

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
)

// A hangingNode is a node in memory. It never answers a request whose method, path or body has a text.
type hangingNode struct {
	cluster *memcluster.Cluster
	api     http.Handler
	text    string
	hung    atomic.Bool
}

func newHangingNode(t *testing.T, text string) *hangingNode {
	cluster := memcluster.New()
	t.Cleanup(cluster.Close)
	api := httpapi.New(cluster.Node("n1"), httpapi.Options{Version: "test"})
	t.Cleanup(api.Close)
	return &hangingNode{cluster: cluster, api: api, text: text}
}

func (n *hangingNode) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body) // it is in memory
	}
	if strings.Contains(r.Method+" "+r.URL.Path+" "+string(body), n.text) {
		n.hung.Store(true)
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	received := httptest.NewRequestWithContext(r.Context(), r.Method, r.URL.RequestURI(), bytes.NewReader(body))
	received.Header = r.Header.Clone()
	answer := httptest.NewRecorder()
	n.api.ServeHTTP(answer, received)
	return answer.Result(), nil
}

func (n *hangingNode) openLinkAndTimer(opts ...client.Option) (*client.Client, error) {
	return client.New([]string{"http://n1"}, append(opts, client.WithTransport(n))...)
}

func TestANoteThatHangsDelaysTheReleaseByASecond(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		node := newHangingNode(t, `"ended"`)
		c, err := node.openLinkAndTimer()
		must(err)
		defer c.Close()
		var stderr printed
		k := &lock{Config: Config{Name: "job", Stderr: &stderr}, limits: noteLimitsOf(t.Context())}
		k.turn, err = c.NewOnceTurn(k.Name, client.Once{For: "A"})
		must(err)
		l, err := c.Acquire(t.Context(), k.Name, client.TTL(time.Hour))
		must(err)
		_, _, err = k.turn.Begin(t.Context(), l)
		must(err)

		ended := time.Now()
		k.setDetails(detailsOfExit(ended, ended, 0))
		k.writeDetails()
		k.release(l, releaseTimeout)
		held, _ := node.cluster.Held()
		if took := time.Since(ended); !node.hung.Load() || took != time.Second || held != 0 || stderr.text.Len() > 0 {
			t.Errorf("hung: %t; after %s, %d leases are held, and it said %q", node.hung.Load(), took, held, &stderr.text)
		}
	})
}

func TestAFailedStartGivesUpSoonWhateverHangs(t *testing.T) {
	for _, hanging := range []string{"GET", "/acquire", "PUT", `"not_started"`, "/release"} {
		bubble.Test(t, func(t *testing.T) {
			node := newHangingNode(t, hanging)
			k := &lock{limits: noteLimitsOf(t.Context())}
			k.Config = Config{
				Name: "job", Once: client.Once{For: "A"}, WaitGiven: true, Timeout: time.Hour,
				Claim: Claim{Holder: "a", TTL: time.Hour, Grace: time.Minute, Wait: client.Forever, Slots: 1, Take: 1},
			}
			c, err := node.openLinkAndTimer()
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			f, err := k.newFailedStart(c)
			if err != nil {
				t.Fatal(err)
			}

			began := time.Now()
			f.acquireAndRecord(t.Context(), reasonNotFound)
			if took := time.Since(began); !node.hung.Load() || took > 2*time.Second {
				t.Errorf("%s: hung: %t, and it took %s", hanging, node.hung.Load(), took)
			}
			time.Sleep(3 * time.Second)
			node.cluster.Advance()
			rival, err := client.New([]string{"http://n1"}, client.WithTransport(&hangingNode{api: node.api, text: "nothing"}))
			if err != nil {
				t.Fatal(err)
			}
			defer rival.Close()
			if _, err := rival.Grant(t.Context(), k.Name); err != nil {
				t.Errorf("%s: a rival gets %v", hanging, err)
			}
		})
	}
}
