package sim

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"

	"fencepost/httpapi"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

const adminToken = "admin-token-of-the-simulation"

// forcedReleases are an admin's releases of other principals' leases. That takes permissions, which
// the nodes' own APIs don't have. So each request goes to a second API of the leader, with permissions.
type forcedReleases struct {
	w           *world
	dir         string
	permissions *access.Source
}

func newForcedReleases(w *world) (*forcedReleases, error) {
	dir, err := os.MkdirTemp("", "fencepost-sim-")
	if err != nil {
		return nil, err
	}
	policy := access.New()
	policy.NodeSecret = strings.Repeat("n", 40)
	policy.Principals["admin"] = &access.Principal{Admin: true, TokenHash: access.Hash(adminToken)}
	f := &forcedReleases{w: w, dir: dir}
	path := filepath.Join(dir, "auth.yaml")
	if err = access.Save(path, policy); err == nil {
		f.permissions, err = access.Open(path, hclog.NewNullLogger())
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return f, nil
}

func (f *forcedReleases) close() { f.w.must(os.RemoveAll(f.dir)) }

// release sends the request twice, as a client does that has lost the first answer.
func (f *forcedReleases) release(ctx context.Context, lease string, token uint64, key string) {
	recorded := f.w.rec.Transport("admin", f)
	for range 2 {
		body := strings.NewReader(fmt.Sprintf(`{"token":%d}`, token))
		q := httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/leases/"+lease+"/release", body)
		q.Header.Set("Authorization", "Bearer "+adminToken)
		q.Header.Set("Content-Type", "application/json")
		q.Header.Set(wire.HeaderIdempotencyKey, key)
		if resp, err := recorded.RoundTrip(q); err == nil {
			resp.Body.Close()
		}
	}
}

// RoundTrip has the leader answer. It forwards nothing.
func (f *forcedReleases) RoundTrip(q *http.Request) (*http.Response, error) {
	h := f.w.leader()
	if h == nil {
		return nil, errUnreachable
	}
	p := h.up.Load()
	if p == nil {
		return nil, errUnreachable
	}
	nowhere := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, errUnreachable }}
	api := httpapi.New(p.node, httpapi.Options{Nodes: nowhere, Access: f.permissions, Version: "sim"})
	defer api.Close()
	answer := httptest.NewRecorder()
	api.ServeHTTP(answer, q)
	if h.up.Load() != p || q.Context().Err() != nil { // it has crashed, or the client has gone
		return nil, errAnswerLost
	}
	return answer.Result(), nil
}
