package httpapi

import (
	"fmt"
	"slices"
	"testing"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

const fixedLock = `{"ID":"script","Who":"cron@a"}`

func TestALockWithoutATimeCanBeTakenAgain(t *testing.T) {
	spec := loadSpec(t)
	ends := map[string]func(a *api, body string){
		"unlock": func(a *api, body string) {
			a.do("UNLOCK", "/tf/net", body).is(200, "").has("released", true)
			a.do("UNLOCK", "/tf/net", body).is(200, "").has("released", false)
		},
		"force-unlock": func(a *api, _ string) { a.do("UNLOCK", "/tf/net", "").is(200, "").has("released", true) },
		"expiry":       func(a *api, _ string) { a.node.pass(1000) },
	}
	bodies := []string{fixedLock}
	for _, created := range []string{`""`, `null`, `0`, `{}`, `"now"`, `"0001-01-01T00:00:00Z"`, `"1970-01-01T00:00:00Z"`} {
		bodies = append(bodies, `{"ID":"script","Who":"cron@a","Created":`+created+`}`)
	}
	for how, end := range ends {
		for _, body := range bodies {
			if testing.Short() && how != "unlock" && body != fixedLock {
				continue
			}
			t.Run(how+" "+body, func(t *testing.T) {
				a := newAPIOf(t, spec)
				var last uint64
				for run := range 10 { // more than a lock has idempotency keys
					a.do("LOCK", "/tf/net?ttl=1s", body).is(200, "")
					token := a.do("GET", "/v1/leases/tf/net", "").has("held", true).number("token")
					if token <= last {
						t.Fatalf("run %d has the token %d, and the run before had %d", run, token, last)
					}
					last = token
					a.do("LOCK", "/tf/net?ttl=1s", body).is(200, "") // a retry
					a.do("GET", "/v1/leases/tf/net", "").has("token", token)
					state := fmt.Sprint(run % 2)
					a.do("POST", "/tf/net?ID=script", from(state)).is(200, "")
					a.do("GET", "/tf/net", "").has("from", state)
					end(a, body)
				}
			})
		}
	}
}

func TestP11_RetriesOfALockWithoutATime(t *testing.T) {
	a := newAPI(t)
	// A retry overtakes the first attempt, which has found the lease free.
	a.node.onAcquire = func(c *fsmpb.Acquire) (cluster.Reply[*fsmpb.Outcome], error) {
		a.node.onAcquire = nil
		a.do("LOCK", "/tf/net", fixedLock).is(200, "")
		return a.node.Apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: c}}), nil
	}
	a.do("LOCK", "/tf/net", fixedLock).is(200, "")
	a.do("POST", "/tf/net?ID=script", from("script")).is(200, "")
	a.do("UNLOCK", "/tf/net", fixedLock).is(200, "").has("released", true)

	a.do("LOCK", "/tf/net", lock("B", "bob@b")).is(200, "")
	a.do("POST", "/tf/net?ID=B", from("B")).is(200, "")
	a.do("POST", "/tf/net?ID=script", from("script")).is(200, "")
	a.do("POST", "/tf/net?ID=script", from("late")).is(409, "lease_lost")
	a.do("UNLOCK", "/tf/net", fixedLock).is(200, "").has("released", false)
	if got := a.do("LOCK", "/tf/net", fixedLock); got.status != 423 || got.body["Who"] != "bob@b" {
		t.Errorf("while B has the lock: got %d %s", got.status, got.raw)
	}
	a.do("GET", "/tf/net", "").has("from", "B")
}

// A stored lock of 0.1.0 has no idempotency key.
func TestALockWithoutATimeOrADerivedKey(t *testing.T) {
	a := newAPI(t)
	for range 3 {
		a.do("POST", "/v1/leases/tf/net/acquire", `{"holder":"cron@a","metadata":{"lock":"script"}}`).is(200, "")
		a.do("UNLOCK", "/tf/net", fixedLock).is(200, "").has("released", true)
		a.do("LOCK", "/tf/net", fixedLock).is(200, "")
		a.do("UNLOCK", "/tf/net", fixedLock).is(200, "").has("released", true)
	}
}

// The leader cancels a grant whose answer reached nobody, unless the acquire is repeated or the lease
// is renewed. These LOCKs can't repeat the acquire.
func TestP7_ALockThatIsConfirmedIsRenewed(t *testing.T) {
	for name, grant := range map[string]func(a *api){
		"with another TTL": func(a *api) { a.do("LOCK", "/tf/net?ttl=5m", lock("A", "alice@a")).is(200, "") },
		"without a derived key": func(a *api) {
			a.do("POST", "/v1/leases/tf/net/acquire", `{"holder":"alice@a","metadata":{"lock":"A"}}`).is(200, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAPI(t)
			grant(a)
			token := a.do("GET", "/v1/leases/tf/net", "").number("token")
			var renewed []uint64
			a.node.seeRenew = func(all []*fsmpb.Renewal) { renewed = append(renewed, all[0].Token) }
			a.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
			if !slices.Equal(renewed, []uint64{token}) {
				t.Errorf("renewed %v, want %d", renewed, token)
			}
			a.node.onRenew = func() error { return cluster.ErrNoLeader }
			a.do("LOCK", "/tf/net", lock("A", "alice@a")).is(503, "no_leader")
		})
	}
}
