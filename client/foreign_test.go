package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// foreignBodies are what a proxy or another service may send with the status 200.
var foreignBodies = map[string]string{
	"a page":          "<html>\nid: 999999\n\nBack soon</html>",
	"nothing":         "",
	"null":            "null",
	"an empty object": "{}",
	"our names":       `{"name":"gateway","key":"k","token":7,"count":0,"results":[],"keys":[],"nodes":[]}`,
	"names as values": `{"status":["released","cancelled","held","leader","joined","removed","recorded"],"version":2}`,
	"only a name":     `{"name":"gateway"}`,
	"a release":       `{"name":"gateway","version":"1.2.0"}`,
	"another type":    `{"next":"page2","released":"2026-01-01"}`,
}

func saysOK(body string) fault {
	return says(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) })
}

// withoutHeaders is a proxy that passes on only the body of a success.
func withoutHeaders(w http.ResponseWriter, r *http.Request, node http.Handler) {
	answer := httptest.NewRecorder()
	node.ServeHTTP(answer, r)
	w.WriteHeader(answer.Code)
	w.Write(answer.Body.Bytes())
}

func errorOf[T any](_ T, err error) error { return err }

// A kindOfCall is made while the token of w holds the lease "a", and the key "k" exists.
type kindOfCall struct {
	name    string
	changes bool
	do      func(ctx context.Context, c *Client, w Write) error
}

func kindsOfCall() []kindOfCall {
	type ctx = context.Context
	return []kindOfCall{
		{"grant", true, func(x ctx, c *Client, _ Write) error { return errorOf(c.Grant(x, "b")) }},
		{"wait", true, func(x ctx, c *Client, _ Write) error { return errorOf(c.Grant(x, "b", Wait(Forever))) }},
		{"renew", true, func(x ctx, c *Client, w Write) error { return errorOf(c.Renew(x, "a", w.Token, 0)) }},
		{"renew many", true, func(x ctx, c *Client, w Write) error {
			_, _, err := c.RenewMany(x, []Renewal{{Name: "a", Token: w.Token}})
			return err
		}},
		{"release", true, func(x ctx, c *Client, w Write) error { return errorOf(c.Release(x, "a", w.Token)) }},
		{"release in vain", true, func(x ctx, c *Client, w Write) error { return errorOf(c.Release(x, "b", w.Token)) }},
		{"cancel", true, func(x ctx, c *Client, _ Write) error { return errorOf(c.Cancel(x, "b", "key")) }},
		{"put", true, func(x ctx, c *Client, w Write) error { return errorOf(c.Put(x, "k", nil, w)) }},
		{"delete", true, func(x ctx, c *Client, w Write) error { return errorOf(c.Delete(x, "k", w)) }},
		{"fence", true, func(x ctx, c *Client, w Write) error { return errorOf(c.Fence(x, "k", w)) }},
		{"txn", true, func(x ctx, c *Client, w Write) error {
			return errorOf(c.Txn(x, TxnRequest{Token: w.Token, Ops: []TxnOp{PutOp("k", nil)}}))
		}},
		{"get", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.Get(x, "k")) }},
		{"list no keys", false, func(x ctx, c *Client, _ Write) error {
			_, _, err := c.List(x, Page{Prefix: "none"}, true)
			return err
		}},
		{"get lease", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.GetLease(x, "a")) }},
		{"list no leases", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.ListLeases(x, Page{Prefix: "none"})) }},
		{"cluster", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.Cluster(x)) }},
	}
}

// kindsOfAdminCall are those that the cluster in memory need not serve.
func kindsOfAdminCall() []kindOfCall {
	type ctx = context.Context
	return []kindOfCall{
		{"history", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.History(x, "a", Past{})) }},
		{"refusals", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.Refusals(x, "", Past{})) }},
		{"backup", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.Backup(x)) }},
		{"backup saved", true, func(x ctx, c *Client, _ Write) error { return c.BackupSaved(x, "c", 1) }},
		{"restore", true, func(x ctx, c *Client, _ Write) error { return errorOf(c.Restore(x, 6, openBackup, RestoreOptions{})) }},
		{"transfer", true, func(x ctx, c *Client, _ Write) error { return errorOf(c.Transfer(x, "n2")) }},
		{"remove", true, func(x ctx, c *Client, _ Write) error { return c.RemoveMember(x, "n2", false) }},
		{"join", true, func(x ctx, c *Client, _ Write) error { return c.Join(x, JoinRequest{Name: "n4"}) }},
		{"unblock", true, func(x ctx, c *Client, _ Write) error { return errorOf(c.Unblock(x, UnblockRequest{All: true})) }},
		{"the dry run before a deletion", false, func(x ctx, c *Client, _ Write) error { return errorOf(c.DeletePrefix(x, "k", DeletePrefixOptions{})) }},
		{"watch", false, func(x ctx, c *Client, _ Write) error {
			for _, err := range c.Watch(x, Watch{Begun: func() { panic("the watch has begun") }}) {
				return err
			}
			return nil
		}},
	}
}

// callBehind makes a call with a new client, whose requests to these nodes meet a fault.
func callBehind(t *testing.T, kind kindOfCall, f fault, faulty ...string) (*network, error) {
	_, nodes := newCluster(t)
	other, _ := connect(t, nodes)
	w := Write{Token: mustAcquire(t, other, "a").Token()}
	if _, err := other.Put(t.Context(), "k", []byte("<html>"), w); err != nil {
		t.Fatal(err)
	}
	c, network := connect(t, nodes)
	network.set(f, faulty...)
	return network, kind.do(within(t, 3*time.Second), c, w)
}

func TestAFakeNodeMayLeaveFieldsOut(t *testing.T) {
	answers := map[string]string{
		"grant":          `{"token":7}`,
		"renew":          `{"expires_in_ms":10000}`,
		"put":            `{"version":8}`,
		"delete":         `{"deleted":true}`,
		"txn":            `{"version":8,"results":null}`,
		"get":            `{"value_base64":"aGk=","name":"k"}`,
		"list no keys":   `{"keys":[]}`,
		"list no leases": `{"leases":[]}`,
		"cluster":        `{"leader":"n1","nodes":[]}`,
		"fence":          `{"token":7,"key":"k","version":7,"released":true}`,
	}
	for _, kind := range kindsOfCall() {
		body, ok := answers[kind.name]
		if !ok {
			continue
		}
		bubble.Test(t, func(t *testing.T) {
			if _, err := callBehind(t, kind, saysOK(body), "n1", "n2", "n3"); err != nil {
				t.Errorf("%s gets %s: %v", kind.name, body, err)
			}
		})
	}
}

func TestAFakeNodeMayAnswerOnlyAPutWithTheFieldsOfAKey(t *testing.T) {
	for body, isPut := range map[string]bool{
		`{"version":8,"token":7}`:                               true,
		`{"version":8,"value_base64":"aGk="}`:                   true,
		`{"version":8,"content_type":"text/plain","lease":"a"}`: true,
		`{"token":7,"lease":"a"}`:                               false,
		`{"version":null,"token":7}`:                            false,
		`{"version":8,"token":7,"ok":true}`:                     false,
	} {
		for _, kind := range kindsOfCall() {
			if !slices.Contains([]string{"put", "grant", "renew", "release"}, kind.name) {
				continue
			}
			bubble.Test(t, func(t *testing.T) {
				want := ErrUnknown
				if isPut && kind.name == "put" {
					want = nil
				}
				if _, err := callBehind(t, kind, saysOK(body)); !errors.Is(err, want) {
					t.Errorf("%s gets %s: got %v, want %v", kind.name, body, err, want)
				}
			})
		}
	}
}

func TestEveryCallMovesOnFromA200ThatIsNotANodes(t *testing.T) {
	for _, kind := range kindsOfCall() {
		for what, body := range foreignBodies {
			bubble.Test(t, func(t *testing.T) {
				network, err := callBehind(t, kind, saysOK(body), "n1")
				if err != nil || len(network.requests("", "n1")) == 0 || len(network.requests("", "n2", "n3")) == 0 {
					t.Errorf("%s meets %s: got %v, want an answer from another node", kind.name, what, err)
				}
			})
		}
	}
}

func TestP10_A200ThatIsNotANodesDecidesNothing(t *testing.T) {
	for _, kind := range append(kindsOfCall(), kindsOfAdminCall()...) {
		for what, body := range foreignBodies {
			bubble.Test(t, func(t *testing.T) {
				want := ErrUnavailable
				if kind.changes {
					want = ErrUnknown
				}
				_, err := callBehind(t, kind, saysOK(body))
				if !errors.Is(err, want) || !strings.Contains(err.Error(), "a proxy or other server at n") {
					t.Errorf("%s meets %s: got %v, want %v with an address", kind.name, what, err, want)
				}
			})
		}
	}
}

func TestANodesAnswerNeedsNoHeaders(t *testing.T) {
	watch := kindOfCall{"watch", false, func(ctx context.Context, c *Client, _ Write) error {
		for _, err := range c.Watch(ctx, Watch{From: 1, UntilNow: true}) {
			return err
		}
		return errors.New("no event")
	}}
	for _, kind := range append(kindsOfCall(), watch) {
		bubble.Test(t, func(t *testing.T) {
			if _, err := callBehind(t, kind, withoutHeaders); err != nil {
				t.Errorf("%s: %v", kind.name, err)
			}
		})
	}
}

func TestABackupIsToldFromAPageByItsFirstBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const backup = "FENCEPOST BACKUP\n..."
		c, network := connect(t, nil)
		network.set(saysOK(backup))
		network.set(saysOK("<html>Back soon</html>"), "n1")
		b, err := c.Backup(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if got, err := io.ReadAll(b); err != nil || string(got) != backup {
			t.Errorf("got %q, %v, want %q", got, err, backup)
		}
	})
}

func TestALeaseOutlastsAnEndpointThatShowsAPage(t *testing.T) {
	for what, body := range foreignBodies {
		bubble.Test(t, func(t *testing.T) {
			_, nodes := newCluster(t)
			c, network := connect(t, nodes)
			l := mustAcquire(t, c, "a")
			for _, name := range []string{"n1", "n2", "n3"} {
				network.set(nil)
				network.set(saysOK(body), name)
				sleep(2 * ttl)
			}
			if err := l.Err(); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
}
