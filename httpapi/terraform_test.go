package httpapi

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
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

func TestDeletingAState(t *testing.T) {
	a := newAPI(t)
	for _, id := range []string{"A", "B", "C"} {
		for _, name := range []string{"/tf/net", "/tf/net/0", "/tf/network"} {
			a.do("UNLOCK", name, "").is(200, "")
			a.do("LOCK", name+"?ttl=1m", lock(id, "alice@a")).is(200, "")
			a.do("POST", name+"?ID="+id, from(id)).is(200, "")
		}
	}
	a.do("DELETE", "/tf/net?all=true", "").is(409, "lease_held")
	a.do("DELETE", "/tf/net?all=true&ID=B", "").is(409, "lease_lost")
	a.invalid("back", "DELETE", "/tf/net?all=true&back=1", "")
	if got := a.state("net?back=2"); got != "A" {
		t.Errorf("after refused deletions: got %s", got)
	}
	a.do("DELETE", "/tf/net?ID=C&earlier=true", "").is(200, "").has("deleted", true)
	a.do("GET", "/tf/net?back=1", "").is(404, "not_found")
	if got := a.state("net"); got != "C" {
		t.Errorf("without the earlier states: got %s", got)
	}
	a.node.pass(60_000) // C could still save
	a.do("DELETE", "/tf/net?all=true", "").is(200, "").has("deleted", true)
	a.do("POST", "/tf/net?ID=C", from("C, too late")).is(409, "lease_lost")
	a.do("POST", "/tf/net?ID=C", from("C")).is(409, "lease_lost")
	a.do("GET", "/tf/net", "").is(404, "not_found")
	a.do("DELETE", "/tf/net?all=true", "").is(200, "").has("deleted", false)
	keys, _ := a.node.state.Keys("tf/", "", 100)
	if i := slices.IndexFunc(keys, func(k *fsm.Key) bool { return k.Lease == "tf/net" }); i >= 0 {
		t.Errorf("%s is left", keys[i].Key)
	}
	if nested, longer := a.state("net/0?back=2"), a.state("network"); nested != "A" || longer != "C" {
		t.Errorf("other states are now %s and %s", nested, longer)
	}
	// Under one lock, a state can be deleted and saved again.
	a.do("LOCK", "/tf/net", lock("D", "alice@a")).is(200, "")
	a.do("POST", "/tf/net?ID=D", from("D")).is(200, "")
	a.do("DELETE", "/tf/net?all=true&ID=D", "").is(200, "").has("deleted", true)
	a.do("POST", "/tf/net?ID=D", from("D")).is(200, "")
	if got := a.state("net"); got != "D" {
		t.Errorf("got %s", got)
	}
}

// Each answer may be lost, and the repetition may arrive after the next run has begun.
func TestP11_RepeatedRequestsOfTerraform(t *testing.T) {
	a := newAPI(t)
	a.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
	for range 20 { // -lock-timeout
		if got := a.do("LOCK", "/tf/net", lock("B", "bob@b")); got.status != 423 {
			t.Fatalf("got %d %s", got.status, got.raw)
		}
	}
	a.do("POST", "/tf/net?ID=A", from("A at work")).is(200, "")
	version := a.do("POST", "/tf/net?ID=A", from("A")).is(200, "").number("version")
	a.do("UNLOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
	lateLock := func(id, who string) {
		t.Helper()
		if got := a.do("LOCK", "/tf/net", lock(id, who)); got.status != 423 || !strings.Contains(string(got.raw), "has ended") {
			t.Errorf("late LOCK %s: got %d %s", id, got.status, got.raw)
		}
		a.do("GET", "/v1/leases/tf/net", "").has("held", false)
	}
	lateLock("A", "alice@a")
	a.do("LOCK", "/tf/net", lock("B", "bob@b")).is(200, "")
	a.do("POST", "/tf/net?ID=B", from("B")).is(200, "")
	a.do("POST", "/tf/net?ID=A", from("A at work")).is(200, "")
	a.do("POST", "/tf/net?ID=A", from("A")).is(200, "").has("version", version)
	a.do("UNLOCK", "/tf/net", lock("A", "alice@a")).is(200, "").has("released", false)
	a.do("GET", "/v1/leases/tf/net", "").has("holder", "bob@b")
	a.node.pass(30 * 60_000) // a lock is remembered for as long as it lasts
	a.do("POST", "/tf/net?ID=A", from("A")).is(200, "").has("version", version)
	a.do("UNLOCK", "/tf/net", "").is(200, "")
	lateLock("B", "bob@b")
	if now, before := a.state("net"), a.state("net?back=1"); now != "B" || before != "A" {
		t.Errorf("got %s, and before it %s", now, before)
	}
	if got := a.node.state.Totals(); got.NewerIssued+got.NotOnRecord != 0 {
		t.Errorf("repetitions count as refused: %+v", got)
	}
	// A lock that has expired before its first answer arrived is granted again.
	a.do("LOCK", "/tf/net?ttl=1s", lock("C", "carol@c")).is(200, "")
	a.node.pass(1000)
	a.do("LOCK", "/tf/net?ttl=1s", lock("C", "carol@c")).is(200, "")
	a.do("GET", "/v1/leases/tf/net", "").has("holder", "carol@c")
}

// The duplicate has found the lease free, and reaches the log after the whole run.
func TestP11_ADuplicateLockThatIsOvertaken(t *testing.T) {
	a := newAPI(t)
	a.node.onAcquire = func(c *fsmpb.Acquire) (cluster.Reply[*fsmpb.Outcome], error) {
		a.node.onAcquire = nil
		a.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
		a.do("UNLOCK", "/tf/net", lock("A", "alice@a")).is(200, "").has("released", true)
		return a.node.Node.Acquire(t.Context(), time.Now(), c, cluster.AcquireOptions{})
	}
	if got := a.do("LOCK", "/tf/net", lock("A", "alice@a")); got.status != 423 {
		t.Errorf("got %d %s", got.status, got.raw)
	}
	// A lock that loses a race gets its turn later.
	a.node.onAcquire = func(c *fsmpb.Acquire) (cluster.Reply[*fsmpb.Outcome], error) {
		a.node.onAcquire = nil
		a.do("LOCK", "/tf/net", lock("C", "carol@c")).is(200, "")
		return a.node.Node.Acquire(t.Context(), time.Now(), c, cluster.AcquireOptions{})
	}
	if got := a.do("LOCK", "/tf/net", lock("B", "bob@b")); got.status != 423 || got.body["Who"] != "carol@c" {
		t.Errorf("got %d %s", got.status, got.raw)
	}
	a.do("UNLOCK", "/tf/net", lock("C", "carol@c")).is(200, "")
	a.do("LOCK", "/tf/net", lock("B", "bob@b")).is(200, "")
}

func TestALateStateIsARefusedWrite(t *testing.T) {
	a := newAPI(t)
	a.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
	token := a.do("GET", "/v1/leases/tf/net", "").number("token")
	a.do("UNLOCK", "/tf/net", "").is(200, "")
	a.do("LOCK", "/tf/net", lock("B", "bob@b")).is(200, "")
	a.do("POST", "/tf/net?ID=B", from("B")).is(200, "")
	a.do("POST", "/tf/net?ID=A", from("A")).is(409, "lease_lost")
	a.node.pass(11 * 60_000) // its token is forgotten
	a.do("POST", "/tf/net?ID=A", from("A")).is(409, "lease_lost")
	if want := `fencepost_stale_writes_refused_total{reason="newer_issued"} 2`; !strings.Contains(string(a.do("GET", "/metrics", "").raw), want) {
		t.Errorf("the metrics lack %s: %+v", want, a.node.state.Totals())
	}
	events := string(a.do("GET", "/v1/watch?from=1&kind=refused&follow=false", "").raw)
	if strings.Count(events, `"lease":"tf/net"`) != 2 || !strings.Contains(events, fmt.Sprintf(`"token":%d,`, token)) {
		t.Errorf("want two refusals, one of token %d: %s", token, events)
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
