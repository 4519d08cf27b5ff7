package httpapi

import (
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
)

// existing is an API with a lease, and a value under the key k.
type existing struct {
	*api
	token uint64
}

func newExisting(t *testing.T) *existing {
	t.Parallel()
	a := newAPI(t)
	e := &existing{a, a.node.grant("l", "h", 3_600_000)}
	e.interfere(fsmpb.WriteOp_KIND_PUT)
	return e
}

// interfere changes the key without the handler, as an entry of an earlier leader does.
func (e *existing) interfere(kind fsmpb.WriteOp_Kind) {
	e.t.Helper()
	op := &fsmpb.WriteOp{Kind: kind, Key: "k"}
	reply, err := e.node.Node.Write(e.t.Context(), time.Now(), &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: e.token}}, Ops: []*fsmpb.WriteOp{op}})
	if err != nil || reply.Outcome.Code != fsmpb.Code_CODE_OK {
		e.t.Fatal(reply, err)
	}
}

// raceWith makes one such change between the read and the entry of each of the next rounds. With
// lose, the answer to the round after them is lost.
func (e *existing) raceWith(lose bool, kinds ...fsmpb.WriteOp_Kind) {
	e.node.onWrite = func(c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
		if len(kinds) > 0 {
			e.interfere(kinds[0])
			kinds = kinds[1:]
			return e.node.Node.Write(e.t.Context(), time.Now(), c)
		}
		e.node.onWrite = nil
		reply, err := e.node.Node.Write(e.t.Context(), time.Now(), c)
		if lose {
			err = cluster.ErrOutcomeUnknown
		}
		return reply, err
	}
}

func (e *existing) put(value string, headers ...string) *answer {
	e.t.Helper()
	return e.do("PUT", "/v1/kv/k", value, append(headers, "Fencing-Token", token10(e.token), "If-Match", "*")...)
}

func TestIfMatchStarNeedsAValue(t *testing.T) {
	e := newExisting(t)
	version := e.put("a", "Idempotency-Key", "done").is(200, "").number("version")
	e.raceWith(false, fsmpb.WriteOp_KIND_DELETE)
	e.put("b").is(412, "version_mismatch").has("version", 0)
	e.put("c", "Idempotency-Key", "refused").is(412, "version_mismatch")
	e.put("a", "Idempotency-Key", "done").is(200, "").has("version", version)
	e.do("GET", "/v1/kv/k", "").is(404, "not_found")
	e.do("PUT", "/v1/kv/k", "d", "Fencing-Token", "999999", "If-Match", "*").is(422, "token_not_issued")

	e.raceWith(false, fsmpb.WriteOp_KIND_PUT) // it appears after the read
	e.put("e").is(200, "")
	e.put("c", "Idempotency-Key", "refused").is(412, "version_mismatch")
	e.put("other", "Idempotency-Key", "done").is(422, "key_reused")
}

func TestP11_IfMatchStarWritesOnceAfterLostRounds(t *testing.T) {
	for name, headers := range map[string][]string{"client's key": {"Idempotency-Key", "key"}, "node's key": nil} {
		t.Run(name, func(t *testing.T) {
			e := newExisting(t)
			e.raceWith(true, fsmpb.WriteOp_KIND_PUT, fsmpb.WriteOp_KIND_PUT)
			key := e.put("mine", headers...).is(504, "outcome_unknown").header.Get("Idempotency-Key")
			written := e.do("GET", "/v1/kv/k", "")
			e.interfere(fsmpb.WriteOp_KIND_PUT)
			version := e.put("mine", "Idempotency-Key", key).is(200, "").number("version")
			if string(written.raw) != "mine" || written.header.Get("ETag") != entityTag(version) {
				t.Errorf("the repetition was told version %d, but %q was written as %s", version, written.raw, written.header.Get("ETag"))
			}
			if got := e.do("GET", "/v1/kv/k", "").raw; len(got) > 0 {
				t.Errorf("P11: the repetition wrote %q again", got)
			}
			e.put("other", "Idempotency-Key", key).is(422, "key_reused")
		})
	}
}

func TestP11_IfMatchStarIsRememberedFromItsLastRound(t *testing.T) {
	e := newExisting(t)
	pass := func(ms uint64) {
		for range ms / 1000 {
			e.node.pass(1000)
		}
	}
	e.node.onWrite = func(c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
		e.node.onWrite = nil
		e.interfere(fsmpb.WriteOp_KIND_PUT)
		defer pass(fsm.KeepRequestMS * 3 / 4)
		return e.node.Node.Write(t.Context(), time.Now(), c)
	}
	version := e.put("v", "Idempotency-Key", "key").is(200, "").number("version")
	pass(fsm.KeepRequestMS * 3 / 4)
	if e.node.state.Remembers("", &fsmpb.Request{Key: "key", Path: "PUT /v1/kv/k"}) {
		t.Fatal("the first round is still remembered")
	}
	e.put("v", "Idempotency-Key", "key").is(200, "").has("version", version)
}

func TestIfMatchStarGivesUpWithoutWriting(t *testing.T) {
	e := newExisting(t)
	var puts []fsmpb.WriteOp_Kind
	for range service.MaxRounds {
		puts = append(puts, fsmpb.WriteOp_KIND_PUT)
	}
	e.raceWith(false, puts...)
	e.put("v").is(503, "overloaded")
	if got := e.do("GET", "/v1/kv/k", "").raw; len(got) > 0 {
		t.Errorf("P10: %q was written", got)
	}
}

func TestIfMatchStarSucceedsOnABusyKey(t *testing.T) {
	e := newExisting(t)
	var writers sync.WaitGroup
	for i := range 16 {
		writers.Go(func() {
			for range 20 {
				r, w := httptest.NewRequest("PUT", "/v1/kv/k", strings.NewReader("v")), httptest.NewRecorder()
				r.Header.Set("Fencing-Token", token10(e.token))
				if i%2 == 0 {
					r.Header.Set("If-Match", "*")
				}
				if e.handler.ServeHTTP(w, r); w.Code != 200 {
					t.Errorf("got %d %s", w.Code, w.Body)
				}
			}
		})
	}
	writers.Wait()
}
