package replay

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/check"
)

// sharing is a run in which four clients write at the same time, and share an entry.
func sharing(t *testing.T) *run {
	t.Helper()
	r := &run{t: t}
	bubble.Test(t, func(t *testing.T) {
		n, rec := newNode(), check.NewRecorder()
		api := httpapi.New(n, httpapi.Options{})
		token := ""
		call := func(client, method, path, body string) {
			q, err := http.NewRequestWithContext(t.Context(), method, "http://n"+path, strings.NewReader(body))
			if err != nil {
				t.Error(err)
				return
			}
			q.Header.Set("Fencing-Token", token)
			q.Header.Set("Idempotency-Key", client)
			resp, err := rec.Transport(client, direct{api}).RoundTrip(q)
			if err == nil {
				_, err = io.Copy(io.Discard, resp.Body)
			}
			if err != nil || resp.StatusCode != http.StatusOK {
				t.Errorf("%s %s: %v %v", method, path, resp, err)
			}
		}
		call("c", "POST", "/v1/leases/a/acquire", `{"holder":"h"}`)
		token = fmt.Sprint(n.log[len(n.log)-1].Index)
		var wg sync.WaitGroup
		for i := range 4 {
			wg.Go(func() { call(fmt.Sprint("c", i), "PUT", fmt.Sprint("/v1/kv/k", i), fmt.Sprint(i)) })
		}
		wg.Wait()
		api.Close()
		n.Close()
		r.History, r.log = rec.History(), n.log
	})
	return r
}

func TestFaultsOfSharedEntriesAreFound(t *testing.T) {
	sound := sharing(t)
	for _, fault := range []struct {
		name, verdict string // "": sound
		plant         func(r *run, shared *fsmpb.Writes)
	}{
		{"none", "", func(*run, *fsmpb.Writes) {}},
		{"a write is lost", "P9 what", func(_ *run, shared *fsmpb.Writes) { shared.Writes = shared.Writes[1:] }},
		{"a write is there twice", "P10 refused", func(_ *run, shared *fsmpb.Writes) {
			shared.Writes = append(shared.Writes, proto.CloneOf(shared.Writes[0]))
		}},
		{"a key is written twice", "P9 a version", func(_ *run, shared *fsmpb.Writes) { shared.Writes[0].Ops[0].Key = shared.Writes[1].Ops[0].Key }},
		{"writes are told each other's outcomes", "P10 an answer", func(r *run, _ *fsmpb.Writes) {
			last := r.Exchanges[len(r.Exchanges)-2:]
			last[0].Answer, last[1].Answer = last[1].Answer, last[0].Answer
		}},
	} {
		t.Run(fault.name, func(t *testing.T) {
			r := sound.copied(t)
			shared := r.log[len(r.log)-1].Command.GetWrites()
			if len(shared.GetWrites()) != 4 {
				t.Fatalf("the last entry is %v", r.log[len(r.log)-1])
			}
			fault.plant(r, shared)
			var found []string
			for _, v := range Judge(r.History, r.log) {
				if len(v.Findings) > 0 {
					found = append(found, v.Name+": "+v.Findings[0])
				}
			}
			if named := func(f string) bool { return strings.HasPrefix(f, fault.verdict) }; fault.verdict == "" && found != nil || fault.verdict != "" && !slices.ContainsFunc(found, named) {
				t.Errorf("found %q, want %q", found, fault.verdict)
			}
		})
	}
}
