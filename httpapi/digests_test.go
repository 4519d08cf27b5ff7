package httpapi

import (
	"context"
	"fmt"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/cluster/backup"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// digestNode notes how a mutation is identified, and refuses it.
type digestNode struct {
	Node
	last *fsmpb.Request
}

func (n *digestNode) note(r *fsmpb.Request) (cluster.Reply[*fsmpb.Outcome], error) {
	n.last = r
	return cluster.Reply[*fsmpb.Outcome]{}, cluster.ErrNoLeader
}

func (n *digestNode) Release(_ context.Context, _ time.Time, c *fsmpb.Release) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.note(c.Request)
}

func (n *digestNode) Cancel(_ context.Context, _ time.Time, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.note(c.Request)
}

func (n *digestNode) Write(_ context.Context, _ time.Time, c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.note(c.Request)
}

func (n *digestNode) Spool(io.Reader, *fsmpb.Request) (*backup.Spool, error) {
	return &backup.Spool{Backup: &fsm.Backup{Checksum: 5, Header: &fsmpb.BackupHeader{Index: 9}}}, nil
}

func (n *digestNode) Restore(_ context.Context, _ *backup.Spool, o cluster.RestoreOptions) (cluster.Restored, error) {
	_, err := n.note(o.Request)
	return cluster.Restored{}, err
}

// These are the mutations that TestDigestsAreThoseOfTheRelease leaves out.
func TestOtherDigestsAreThoseOfTheRelease(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	a.do("LOCK", "/tf/net", lock("a", "alice")).is(200, "")
	node := &digestNode{Node: a.node}
	h := New(node, Options{})
	defer h.Close()
	for _, c := range []struct {
		method, target, body string
		headers              []string
		want                 string // path and digest
	}{
		{"POST", "/v1/leases/a%2Fb/release", `{ "token":1}`, nil, "POST /v1/leases/a/b/release c6b0f6e8bb3a6df376617e22bc384c09"},
		{"POST", "/v1/leases/l/cancel", ``, []string{"Idempotency-Key", "k"}, "POST /v1/leases/l/acquire 8ceed03213538b2943dc7604ab85cb53"},
		{"DELETE", "/v1/kv/k", ``, []string{"Fencing-Token", "1", "Fencing-Guard", "held", "If-None-Match", "*", "Content-Type", "text/plain"}, "DELETE /v1/kv/k ec43f2270d4feaed530b1c9b1e1a989f"},
		{"POST", "/v1/kv/k/fence", ``, []string{"Fencing-Token", "1", "Fencing-Lease", "l", "Fencing-Open", "false"}, "POST /v1/kv/k/fence 4cf3d059aa4afac3923a18382727e98a"},
		{"POST", "/v1/snapshot/restore?above=3&force=true", `backup`, nil, "POST /v1/snapshot/restore 0baf3b80eaabfa7e42a682b6b66fb224"},
		{"POST", "/tf/net?ID=a", `{"serial":1}`, nil, "POST tf/net 0d32f607bc2e0788d998832411bfa028"},
	} {
		r := httptest.NewRequest(c.method, c.target, strings.NewReader(c.body))
		for i := 0; i < len(c.headers); i += 2 {
			r.Header.Set(c.headers[i], c.headers[i+1])
		}
		node.last = nil
		h.ServeHTTP(httptest.NewRecorder(), r)
		if got := fmt.Sprintf("%s %x", node.last.GetPath(), node.last.GetDigest()); got != c.want {
			t.Errorf("%s %s: got %s, want %s", c.method, c.target, got, c.want)
		}
	}
	if want := fmt.Sprintf("%x", node.last.GetDigest()); node.last.GetKey() != want {
		t.Errorf("the key of Terraform's upload: got %q, want %q", node.last.GetKey(), want)
	}
}
