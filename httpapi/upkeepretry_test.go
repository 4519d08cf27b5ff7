package httpapi

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

// An admin's release is made in the holder's name, and by the time of a retry there is no holder.
func TestP11_ARetryOfAForcedReleaseGetsTheFirstOutcome(t *testing.T) {
	for what, key := range map[string]string{"own key": "once", "lane": "0123456789abcdef.lane-1.x" + fsm.ServerKeyMark + "0"} {
		t.Run(what, func(t *testing.T) {
			a := newGuardedAPI(t, nil)
			acquire := func(principal string) any {
				return a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"h"}`, "Authorization", bearer(principal)).is(200, "").body["token"]
			}
			release := func(principal string, token any) *answer {
				return a.do("POST", "/v1/leases/jobs/a/release", fmt.Sprintf(`{"token":%v}`, token), "Authorization", bearer(principal), wire.HeaderIdempotencyKey, key)
			}
			first := acquire("worker")
			release("ops", first).is(200, "").has("released", true)
			release("ops", first).is(200, "").has("released", true)

			second := acquire("other")
			release("ops", first).is(200, "").has("released", true)
			release("ops", second).is(422, "key_reused")
			release("other", second).is(200, "").has("released", true)

			// For its own leases, an admin has its own keys.
			release("all", acquire("all")).is(200, "").has("released", true)
		})
	}
}

func TestP11_ARetryOfAnUnblockGetsTheFirstOutcome(t *testing.T) {
	for _, body := range []string{`{"name":"job/0000"}`, `{"all":true}`} {
		a := newAPI(t)
		for i := range fsm.MaxUnblock + 5 {
			a.holdForADay(fmt.Sprintf("job/%04d", i))
		}
		a.jump()
		unblock := func(body string) *answer { return a.do("POST", "/v1/unblock", body, wire.HeaderIdempotencyKey, "once") }
		first := unblock(body).is(200, "")
		if again := unblock(body).is(200, ""); !bytes.Equal(again.raw, first.raw) {
			t.Errorf("%s: a retry got %.100s, want %.100s", body, again.raw, first.raw)
		}
		unblock(`{"name":"job/0001"}`).is(422, "key_reused")

		// The admin has not said that the holders from before the next restore have stopped.
		a.holdForADay("job/0000")
		a.jump()
		if again := unblock(body).is(200, ""); !bytes.Equal(again.raw, first.raw) {
			t.Errorf("%s: a retry after another restore got %.100s, want %.100s", body, again.raw, first.raw)
		}
		a.do("GET", "/v1/leases/job/0000", "").has("blocked", true)
	}
}

func TestP11_AnUnblockThatFoundNothingIsRemembered(t *testing.T) {
	a := newAPI(t)
	a.holdForADay("job")
	unblock := func() *answer { return a.do("POST", "/v1/unblock", `{"all":true}`, wire.HeaderIdempotencyKey, "once") }
	unblock().is(200, "").has("count", 0)
	a.jump()
	unblock().is(200, "").has("count", 0)
	a.do("GET", "/v1/leases/job", "").has("blocked", true)
}

func TestP11_ARetryDoesNotMakeABackupLookNewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t)
		a.acquireToken("l")
		a.acquireToken("m")
		report := func(index uint64) *answer {
			body := fmt.Sprintf(`{"cluster_id":%q,"index":%d}`, a.node.state.ClusterID(), index)
			return a.do("POST", "/v1/snapshot/saved", body, wire.HeaderIdempotencyKey, "once")
		}
		report(1).is(200, "")
		want := a.node.state.BackupSavedUnixMS()
		time.Sleep(time.Minute)
		report(1).is(200, "")
		if got := a.node.state.BackupSavedUnixMS(); got != want {
			t.Errorf("the retry moved the time of the backup from %d to %d", want, got)
		}
		report(2).is(422, "key_reused")
	})
}
