package httpapi

import (
	"fmt"
	"strings"
	"testing"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

// scriptLock is the body of the n-th lock of a script that always uses the ID "script".
func scriptLock(n int) string {
	return fmt.Sprintf(`{"ID":"script","Who":"cron@a","Created":"2026-01-02T03:04:05.%09dZ"}`, n)
}

func (a *api) lockHasEnded(body string) {
	a.t.Helper()
	if got := a.do("LOCK", "/tf/net", body); got.status != 423 || !strings.Contains(string(got.raw), "has ended") {
		a.t.Errorf("late LOCK %s: got %d %s", body, got.status, got.raw)
	}
}

func TestP11_ALocksIDCanBeUsedAgain(t *testing.T) {
	a := newAPI(t)
	const runs = 20
	for n := range runs {
		a.do("LOCK", "/tf/net", scriptLock(n)).is(200, "")
		a.do("LOCK", "/tf/net", scriptLock(n)).is(200, "")
		a.do("POST", "/tf/net?ID=script", from(fmt.Sprint(n%2))).is(200, "")
		if n > 0 { // all requests of the run before come once more
			a.lockHasEnded(scriptLock(n - 1))
			a.do("POST", "/tf/net?ID=script", from(fmt.Sprint((n-1)%2))).is(200, "")
			a.do("UNLOCK", "/tf/net", scriptLock(n-1)).is(200, "").has("released", false)
		}
		if got := a.state("net"); got != fmt.Sprint(n%2) {
			t.Fatalf("run %d has left the state %s", n, got)
		}
		a.do("UNLOCK", "/tf/net", scriptLock(n)).is(200, "").has("released", true)
	}
	for n := range runs {
		a.lockHasEnded(scriptLock(n))
	}
	a.do("GET", "/v1/leases/tf/net", "").has("held", false)
}

func TestAScriptUnlocksWithItsIDAlone(t *testing.T) {
	a := newAPI(t)
	for n := range 3 {
		a.do("LOCK", "/tf/net", scriptLock(n)).is(200, "")
		a.do("LOCK", "/tf/net", scriptLock(100+n)).is(200, "") // a retry that takes the time anew
		a.do("UNLOCK", "/tf/net", `{"ID":"script"}`).is(200, "").has("released", true)
	}
	a.do("LOCK", "/tf/net", lock("B", "bob@b")).is(200, "")
	a.do("UNLOCK", "/tf/net", `{"ID":"script"}`).is(200, "").has("released", false)
	a.do("GET", "/v1/leases/tf/net", "").has("holder", "bob@b")
}

func TestP4_AnEndedLockWithAnIDThatWasUsedBefore(t *testing.T) {
	a := newAPI(t)
	a.do("LOCK", "/tf/net?ttl=1s", scriptLock(0)).is(200, "")
	a.do("POST", "/tf/net?ID=script", from("first")).is(200, "")
	a.node.pass(1000)
	a.do("LOCK", "/tf/net?ttl=1s", scriptLock(1)).is(200, "")
	a.do("UNLOCK", "/tf/net", scriptLock(0)).is(409, "lease_lost")
	a.do("POST", "/tf/net?ID=script", from("second")).is(200, "")
	a.node.pass(1000)
	a.lockHasEnded(scriptLock(0)) // although the last lock, which has expired, has its ID
	a.do("LOCK", "/tf/net", scriptLock(2)).is(200, "")
	token := a.do("GET", "/v1/leases/tf/net", "").number("token")
	a.do("UNLOCK", "/tf/net", "").is(200, "")
	a.do("POST", "/tf/net?ID=script", from("first")).is(409, "lease_lost") // the third run wanted to go back
	if events := string(a.do("GET", "/v1/watch?from=1&kind=refused&follow=false", "").raw); !strings.Contains(events, fmt.Sprintf(`"token":%d,`, token)) {
		t.Errorf("want a refusal of token %d: %s", token, events)
	}
}

func TestP11_ALateCopyOfALockWithoutADerivedKey(t *testing.T) {
	a := newAPI(t)
	withoutDerivedKey := func() {
		a.do("POST", "/v1/leases/tf/net/acquire", `{"holder":"cron@a","metadata":{"lock":"script"}}`).is(200, "")
	}
	withoutDerivedKey()
	a.do("LOCK", "/tf/net", scriptLock(0)).is(200, "")
	a.do("UNLOCK", "/tf/net", scriptLock(0)).is(200, "").has("released", true)
	a.lockHasEnded(scriptLock(0))
	for range 2 { // one UNLOCK is not taken for a repetition of the other
		withoutDerivedKey()
		a.do("UNLOCK", "/tf/net", `{"ID":"script"}`).is(200, "").has("released", true)
		a.do("GET", "/v1/leases/tf/net", "").has("held", false)
	}
	a.do("LOCK", "/tf/net", scriptLock(1)).is(200, "")
	a.do("UNLOCK", "/tf/net", `{"ID":"script"}`).is(200, "").has("released", true)
	a.do("LOCK", "/tf/net", lock("B", "bob@b")).is(200, "")
	a.do("UNLOCK", "/tf/net", scriptLock(0)).is(200, "").has("released", false)
}

// The answer to a DELETE is lost, and its repetition arrives after the next run.
func TestP11_ARepeatedDeleteSparesANewerState(t *testing.T) {
	a := newAPI(t)
	run := func(id string) {
		a.do("LOCK", "/tf/net", lock(id, "alice@a")).is(200, "")
		a.do("POST", "/tf/net?ID="+id, from(id)).is(200, "")
	}
	run("A")
	a.do("UNLOCK", "/tf/net", "").is(200, "")
	first := a.do("DELETE", "/tf/net?all=true", "", "Idempotency-Key", "k").is(200, "").has("deleted", true)
	run("B")
	for range 2 { // while B has the lock, and afterwards
		if got := a.do("DELETE", "/tf/net?all=true", "", "Idempotency-Key", "k"); string(got.raw) != string(first.raw) {
			t.Errorf("got %d %s, want %s", got.status, got.raw, first.raw)
		}
		a.do("UNLOCK", "/tf/net", "").is(200, "")
	}
	a.do("DELETE", "/tf/net?earlier=true", "", "Idempotency-Key", "k").is(422, "key_reused")
	if got := a.state("net"); got != "B" {
		t.Errorf("got %s", got)
	}
}

func TestP11_ADeleteIsSettledByTheKeyOfA504(t *testing.T) {
	p := newPair(t)
	p.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
	p.do("POST", "/tf/net?ID=A", from("old")).is(200, "")
	p.leader.onWrite = func(c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
		p.leader.Apply(&fsmpb.Command{Op: &fsmpb.Command_Write{Write: c}})
		return cluster.Reply[*fsmpb.Outcome]{}, cluster.ErrOutcomeUnknown
	}
	key := p.do("DELETE", "/tf/net?all=true&ID=A", "").is(504, "outcome_unknown").header.Get("Idempotency-Key")
	p.leader.onWrite = nil
	p.do("POST", "/tf/net?ID=A", from("new")).is(200, "")
	p.do("DELETE", "/tf/net?all=true&ID=A", "", "Idempotency-Key", key).is(200, "").has("deleted", true)
	p.leader.pass(61_000)
	p.do("DELETE", "/tf/net?all=true&ID=A", "", "Idempotency-Key", key).is(410, "key_expired")
	p.do("GET", "/tf/net", "").is(200, "").has("from", "new")
}
