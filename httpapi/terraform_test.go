package httpapi

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/terraform"
)

// lock is the body of a LOCK or UNLOCK as Terraform 1.11 sends it.
func lock(id, who string) string {
	return fmt.Sprintf(`{"ID":%q,"Operation":"OperationTypeApply","Info":"","Who":%q,"Version":"1.11.4","Created":"2026-01-02T03:04:05.6Z","Path":""}`, id, who)
}

// state reads a state, whose text the tests make by "from".
func (a *api) state(target string) string {
	a.t.Helper()
	text, _ := a.do("GET", "/tf/"+target, "").is(200, "").body["from"].(string)
	return text
}

func from(text string) string { return fmt.Sprintf(`{"from":%q}`, text) }

func TestTerraformLocksWithALease(t *testing.T) {
	a := newAPI(t)
	a.do("GET", "/tf/net", "").is(404, "not_found")
	a.do("LOCK", "/tf/net?ttl=90m", lock("A", "alice@a")).is(200, "")
	a.do("LOCK", "/tf/net?ttl=90m", lock("A", "alice@a")).is(200, "") // its answer was lost
	a.do("GET", "/v1/leases/tf/net", "").is(200, "").has("holder", "alice@a", "ttl_ms", 90*60*1000)
	held := a.do("LOCK", "/tf/net", lock("B", "bob@b"))
	if id, _ := held.body["ID"].(string); held.status != 423 || !strings.HasPrefix(id, "A (alice@a holds it") || held.body["Who"] != "alice@a" {
		t.Errorf("got %d %s", held.status, held.raw)
	}
	a.do("POST", "/tf/net?ID=A", from("A")).is(200, "").has("key", "tf/net/0")
	a.do("POST", "/tf/net?ID=B", from("B")).is(409, "lease_lost")
	a.do("POST", "/tf/net", from("B")).is(428, "token_required")
	a.do("UNLOCK", "/tf/net", lock("B", "bob@b")).is(409, "lease_lost")
	a.do("GET", "/v1/leases/tf/net", "").is(200, "").has("held", true)
	a.do("UNLOCK", "/tf/net", lock("A", "alice@a")).is(200, "").has("released", true)
	a.do("UNLOCK", "/tf/net", lock("A", "alice@a")).is(200, "").has("released", false)
	a.do("LOCK", "/tf/net", lock("B", "bob@b")).is(200, "")
	if got := a.state("net"); got != "A" {
		t.Errorf("got %s", got)
	}
}

// A lock that has expired can still save its state, until somebody else has locked.
func TestP4_ALateStateIsRefused(t *testing.T) {
	a := newAPI(t)
	a.do("LOCK", "/tf/net?ttl=1m", lock("A", "alice@a")).is(200, "")
	a.node.pass(60_000)
	a.do("POST", "/tf/net?ID=A", from("A")).is(200, "")
	a.do("LOCK", "/tf/net?ttl=1m", lock("B", "bob@b")).is(200, "")
	a.do("POST", "/tf/net?ID=A", from("A, too late")).is(409, "lease_lost")
	a.do("POST", "/tf/net?ID=B", from("B")).is(200, "")
	a.do("UNLOCK", "/tf/net", lock("A", "alice@a")).is(409, "lease_lost")
	// 'terraform force-unlock' sends nothing. Whoever had the lock can't save any more.
	a.do("UNLOCK", "/tf/net", "").is(200, "").has("released", true)
	a.do("POST", "/tf/net?ID=B", from("B, too late")).is(409, "lease_lost")
	if got := a.state("net"); got != "B" {
		t.Errorf("got %s", got)
	}
}

// An apply that saves its state now and then keeps its lock for as long as it takes.
func TestAnUploadRenewsTheLock(t *testing.T) {
	a := newAPI(t)
	a.do("LOCK", "/tf/net?ttl=1m", lock("A", "alice@a")).is(200, "")
	for i := range 5 {
		a.node.pass(50_000)
		a.do("POST", "/tf/net?ID=A", from(fmt.Sprint(i))).is(200, "")
	}
	if got := a.do("LOCK", "/tf/net", lock("B", "bob@b")); got.status != 423 {
		t.Errorf("got %d %s", got.status, got.raw)
	}
}

func TestEarlierStates(t *testing.T) {
	a := newAPI(t)
	for run := range terraform.StateRuns + 2 {
		id := fmt.Sprint("run", run)
		a.do("LOCK", "/tf/net", lock(id, "alice@a")).is(200, "")
		a.do("POST", "/tf/net?ID="+id, from(id+" at work")).is(200, "")
		a.do("POST", "/tf/net?ID="+id, from(id)).is(200, "")
		a.do("POST", "/tf/net?ID="+id, from(id+" at work")).is(200, "") // the first upload once more, which comes late
		a.do("UNLOCK", "/tf/net", lock(id, "alice@a")).is(200, "")
	}
	for back := range terraform.StateRuns {
		want := fmt.Sprint("run", terraform.StateRuns+1-back)
		if got := a.state(fmt.Sprint("net?back=", back)); got != want {
			t.Errorf("back=%d: got %s, want %s", back, got, want)
		}
	}
	a.do("GET", "/tf/net?back=10", "").is(400, "invalid_request")
	// The keys of one state are not those of another, whatever their names.
	a.do("LOCK", "/tf/net/0", lock("N", "bob@b")).is(200, "")
	a.do("GET", "/tf/net/0", "").is(404, "not_found")
	a.do("POST", "/tf/net/0?ID=N", from("nested")).is(200, "")
	if a.state("net") != "run11" || a.state("net/0") != "nested" {
		t.Errorf("got %s and %s", a.state("net"), a.state("net/0"))
	}
}

// However far an upload gets, there is the state from before or the new one.
func TestAStateIsStoredWholeOrNotAtAll(t *testing.T) {
	a := newAPI(t)
	save := func(text string) *answer {
		a.do("LOCK", "/tf/net", lock(text[:9], "alice@a")).is(200, "")
		defer a.do("UNLOCK", "/tf/net", "")
		return a.do("POST", "/tf/net?ID="+text[:9], from(text))
	}
	state := func(run int) string {
		return fmt.Sprintf("run%06d", run) + strings.Repeat("x", terraform.StateBytes-len(from("run000000")))
	}
	for run := range terraform.StateRuns + 1 {
		save(state(run)).is(200, "")
	}
	before, writes := terraform.StateRuns, 0
	for ; ; writes++ {
		left := writes
		a.node.onWrite = func(c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
			if left--; left < 0 {
				return cluster.Reply[*fsmpb.Outcome]{}, cluster.ErrOutcomeUnknown
			}
			return a.node.Node.Write(t.Context(), time.Now(), c)
		}
		next := state(terraform.StateRuns + 1 + writes)
		if save(next).status == 200 {
			before = terraform.StateRuns + 1 + writes
			break
		}
		for _, back := range []int{0, terraform.StateRuns - 1} { // older ones have made room
			if got := a.state(fmt.Sprint("net?back=", back)); got != state(before-back) {
				t.Fatalf("after %d writes, back=%d is %.9s", writes, back, got)
			}
		}
	}
	if got := a.state("net"); got != state(before) || writes != 9 {
		t.Errorf("after %d writes: %.9s", writes, got)
	}
	a.node.onWrite = nil
	// Without one of its parts, a state is damaged, and not missing.
	first := save(state(98)).is(200, "").body["key"]
	token := a.do("POST", "/v1/leases/tf/net/acquire", `{"holder":"x"}`).is(200, "").number("token")
	a.do("DELETE", fmt.Sprintf("/v1/kv/%v.3", first), "", "Fencing-Token", fmt.Sprint(token)).is(200, "").has("deleted", true)
	a.do("GET", "/tf/net", "").is(500, "internal")
	a.do("UNLOCK", "/tf/net", "").is(200, "")
	save(state(99)+"x").is(413, "too_large")
	save("run000100").is(200, "")
	if got := a.state("net"); got != "run000100" {
		t.Errorf("got %.9s", got)
	}
}

// Keys with names like those of a state's parts are none if they belong to another lease. They
// neither count as a state nor keep one from being saved.
func TestP16_KeysOfOthersAreNoState(t *testing.T) {
	a := newAPI(t)
	token := a.do("POST", "/v1/leases/other/acquire", `{"holder":"x"}`).is(200, "").number("token")
	for i := range terraform.StateRuns - 1 {
		a.do("PUT", fmt.Sprint("/v1/kv/tf/net/", i), from("other"), "Fencing-Token", token10(token)).is(200, "")
	}
	a.do("DELETE", "/v1/kv/tf/net/0", "", "Fencing-Token", token10(token)).is(200, "")
	a.do("GET", "/tf/net", "").is(404, "not_found")
	for _, id := range []string{"A", "B", "C"} {
		a.do("LOCK", "/tf/net", lock(id, "alice@a")).is(200, "")
		a.do("POST", "/tf/net?ID="+id, from(id)).is(200, "")
		a.do("UNLOCK", "/tf/net", lock(id, "alice@a")).is(200, "")
	}
	if now, before := a.state("net"), a.state("net?back=1"); now != "C" || before != "B" {
		t.Errorf("got %s, and before it %s", now, before)
	}
}

// If there is no room for a state, what was written of it makes room again.
func TestAStateWithoutRoomLeavesNothing(t *testing.T) {
	a := newAPI(t)
	a.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
	writes := 0
	a.node.onWrite = func(c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
		if writes++; writes == 3 {
			return cluster.Reply[*fsmpb.Outcome]{}, &cluster.QuotaError{What: "keys", Limit: 1}
		}
		return a.node.Node.Write(t.Context(), time.Now(), c)
	}
	a.do("POST", "/tf/net?ID=A", from(strings.Repeat("x", 4*terraform.PartBytes))).is(429, "quota_reached")
	if left, _ := a.do("GET", "/v1/kv?prefix=tf/", "").is(200, "").body["keys"].([]any); len(left) != 0 || writes != 4 {
		t.Errorf("%d keys are left after %d writes", len(left), writes)
	}
}

func TestBadRequestsOfTerraform(t *testing.T) {
	a := newAPI(t)
	a.invalid("ttl", "LOCK", "/tf/net?ttl=3600", lock("A", "alice@a"))
	a.invalid("ttl", "LOCK", "/tf/net?ttl=25h", lock("A", "alice@a"))
	a.invalid("ttl", "LOCK", "/tf/net?ttl=-5s", lock("A", "alice@a"))
	a.invalid("ID", "LOCK", "/tf/net", "")
	a.invalid("Who", "LOCK", "/tf/net", lock("A", ""))
	a.invalid("body", "UNLOCK", "/tf/net", "A")
	a.invalid("ID", "UNLOCK", "/tf/net", `{"id":"A"}`)
	a.invalid("name", "LOCK", "/tf/", lock("A", "alice@a"))
	a.invalid("name", "LOCK", "/tf/"+strings.Repeat("x", 505), lock("A", "alice@a"))
	a.do("PUT", "/tf/net", "{}").is(405, "method_not_allowed")
}

// A lock that Terraform did not make is shown, too, and kept from it.
func TestALeaseInTerraformsPlace(t *testing.T) {
	a := newAPI(t)
	a.do("POST", "/v1/leases/tf/net/acquire", `{"holder":"maintenance","ttl_ms":60000}`).is(200, "")
	held := a.do("LOCK", "/tf/net", lock("A", "alice@a"))
	if id, _ := held.body["ID"].(string); held.status != 423 || !strings.HasPrefix(id, "none (maintenance holds it") {
		t.Errorf("got %d %s", held.status, held.raw)
	}
}

// Terraform can only send a user's name and a password.
func TestATokenAsPassword(t *testing.T) {
	a := newGuardedAPI(t, nil)
	basic := func(password string) string {
		return "Basic " + base64.StdEncoding.EncodeToString([]byte("anybody:"+password))
	}
	a.do("LOCK", "/tf/net", lock("A", "alice@a"), "Authorization", basic("tftf")).is(200, "")
	a.do("LOCK", "/tf/net", lock("A", "alice@a"), "Authorization", basic("wrong")).is(401, "unauthenticated")
	a.do("LOCK", "/tf/net", lock("A", "alice@a"), "Authorization", basic("workerworker")).is(403, "forbidden")
	a.do("POST", "/tf/net?ID=A", "{}", "Authorization", basic("allall")).is(403, "forbidden") // another's lock
	a.do("POST", "/tf/net?ID=A", "{}", "Authorization", basic("tftf")).is(200, "")
	a.do("UNLOCK", "/tf/net", "", "Authorization", basic("opsops")).is(200, "").has("released", true)
}
