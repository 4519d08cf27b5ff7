package httpapi

import (
	"context"
	"net/http"
	"slices"
	"testing"

	"fencepost/cluster"
	"fencepost/httpapi/internal/apidocs"
)

// History has a gap, as that of a node which has just joined.
func (*memory) History(context.Context, cluster.HistoryQuery) (a cluster.HistoryAnswer, _ error) {
	a.Refusals.Gaps = []cluster.HistoryGap{{Why: cluster.HistoryNotRecorded, Through: 7, UntilMS: 1}}
	return a, nil
}

// Each request in the reference succeeds on a node that has the lease, the key and the Terraform state that they name.
func TestReferenceExamplesSucceed(t *testing.T) {
	spec := loadSpec(t)
	setup := []string{"acquire", "putKey", "lockState", "putState"}
	for _, o := range apidocs.Calls() {
		if o.Upgrade != "" {
			continue // it needs a connection: see stream_test.go and trunk_test.go
		}
		t.Run(o.ID, func(t *testing.T) {
			a := newAPIOf(t, spec)
			a.node.onRemove = func(string, bool) error { return nil }
			a.node.onTransfer = func(to string) (string, error) { return to, nil }
			for range apidocs.ExampleToken - 1 - a.node.Status().Index {
				a.node.pass(0)
			}
			ids := slices.Clone(setup)
			if !slices.Contains(ids, o.ID) {
				ids = append(ids, o.ID)
			}
			for _, id := range ids {
				e := apidocs.CallByID(id).Example()
				if e.Body == apidocs.ExampleFile {
					e.Body = string(a.do(http.MethodGet, "/v1/snapshot", "").raw)
				}
				if id == "mirror" {
					e.Method = http.MethodHead // the answer to a GET never ends
				}
				if got := a.do(e.Method, e.Target, e.Body, e.Headers...); got.status >= http.StatusBadRequest {
					t.Fatalf("%s %s: got %d %s", e.Method, e.Target, got.status, got.raw)
				}
			}
		})
	}
}
