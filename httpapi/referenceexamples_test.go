package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"

	"fencepost/cluster"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/wire"
)

// callExample is a request in the API reference, and the response shown for it.
type callExample struct {
	method, target, body, response string
	headers                        []string // name, value, name, value
	curlFlags                      string
}

const (
	exampleToken = 41 // as in the documents of descriptions()
	exampleState = `{"version":4,"serial":1}`
	exampleFile  = "@backup.fp"
)

// exampleOf completes the documents in descriptions() with a path and headers.
func exampleOf(o described) callExample {
	name := map[string]string{"Leases": "jobs/nightly", "Terraform": "network", "Cluster": "n3", "History": "jobs/nightly"}[o.tag]
	e := callExample{
		method: o.method, body: exampleJSON(o.request), response: exampleJSON(o.answer),
		target: strings.NewReplacer("{name}", name, "{key}", "reports/today", "{file}", "style.css").Replace(o.path),
	}
	switch o.id {
	case "putKey":
		e.headers, e.body = []string{wire.HeaderFencingToken, "41", "Content-Type", "text/plain"}, "hello"
	case "deleteKey", "fenceKey":
		e.headers = []string{wire.HeaderFencingToken, "41"}
	case "getKey":
		e.headers = []string{"Accept", contentTypeJSON}
	case "listKeys":
		e.target += "?prefix=reports/&values=true"
	case "getState":
		e.response = exampleState
	case "putState":
		e.target += "?ID=" + operationByID("lockState").request.(wire.TerraformLock).ID
		e.body = exampleState
	case "deleteState":
		e.target += "?ID=" + operationByID("lockState").request.(wire.TerraformLock).ID
	case "watch":
		e.target += "?prefix=jobs/&from=41&follow=false"
		e.curlFlags = " -N"
	case "stream":
		e.headers = []string{"Connection", "Upgrade", "Upgrade", wire.StreamProtocol}
	case "backup":
		e.curlFlags = " -fo " + exampleFile[1:]
	case "restore":
		e.body = exampleFile
	}
	return e
}

func operationByID(id string) described {
	all := descriptions()
	return all[slices.IndexFunc(all, func(o described) bool { return o.id == id })]
}

func exampleJSON(example any) string {
	if _, mediaType := example.(string); mediaType || example == nil {
		return ""
	}
	return strings.TrimSpace(string(new(document.Encoder).Append(nil, example)))
}

func (e callExample) transcript() string {
	text := "$ curl" + e.curlFlags
	if e.method != http.MethodGet {
		text += " -X " + e.method
	}
	text += ` "$URL` + e.target + `"`
	for h := range slices.Chunk(e.headers, 2) {
		text += " -H '" + h[0] + ": " + h[1] + "'"
	}
	if e.body == exampleFile {
		text += " --data-binary " + e.body
	} else if e.body != "" {
		text += " -d '" + e.body + "'"
	}
	return text + "\n" + e.response
}

// History has a gap, as that of a node which has just joined.
func (*memory) History(context.Context, cluster.HistoryQuery) (a cluster.HistoryAnswer, _ error) {
	a.Refusals.Gaps = []cluster.HistoryGap{{Why: cluster.HistoryNotRecorded, Through: 7, UntilMS: 1}}
	return a, nil
}

// Each request in the reference succeeds on a node that has the lease, the key and the Terraform state that they name.
func TestReferenceExamplesSucceed(t *testing.T) {
	spec := loadSpec(t)
	setup := []string{"acquire", "putKey", "lockState", "putState"}
	for _, o := range descriptions() {
		if o.id == "stream" {
			continue // it needs a connection: see stream_test.go
		}
		t.Run(o.id, func(t *testing.T) {
			a := newAPIOf(t, spec)
			a.node.onRemove = func(string, bool) error { return nil }
			a.node.onTransfer = func(to string) (string, error) { return to, nil }
			for range exampleToken - 1 - a.node.Status().Index {
				a.node.pass(0)
			}
			ids := slices.Clone(setup)
			if !slices.Contains(ids, o.id) {
				ids = append(ids, o.id)
			}
			for _, id := range ids {
				e := exampleOf(operationByID(id))
				if e.body == exampleFile {
					e.body = string(a.do(http.MethodGet, "/v1/snapshot", "").raw)
				}
				if got := a.do(e.method, e.target, e.body, e.headers...); got.status >= http.StatusBadRequest {
					t.Fatalf("%s %s: got %d %s", e.method, e.target, got.status, got.raw)
				}
			}
		})
	}
}
