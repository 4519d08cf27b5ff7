package httpapi

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// jump ends all leases, as a restore and a recovery do.
func (a *api) jump() {
	a.node.Apply(&fsmpb.Command{Op: &fsmpb.Command_RestoreBegin{RestoreBegin: &fsmpb.RestoreBegin{Id: "s", TtlMs: 1000}}})
	a.node.Apply(&fsmpb.Command{Op: &fsmpb.Command_RestoreCommit{RestoreCommit: &fsmpb.RestoreCommit{Id: "s", Base: a.node.state.Base()}}})
}

func (a *api) holdForADay(name string) uint64 {
	acquire := &fsmpb.Acquire{Name: name, Holder: "old", TtlMs: 86_400_000}
	return a.node.Apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: acquire}}).Outcome.Token
}

func TestCallsOnABlockedNameSayHowToFreeIt(t *testing.T) {
	a := newAPI(t)
	lock := `{"ID":"x","Who":"me"}`
	token := a.holdForADay("job")
	a.do("LOCK", "/tf/net", lock).is(200, "")
	a.jump()
	next := `{"ID":"y","Who":"me"}`

	for what, got := range map[string]*answer{
		"acquire":      a.do("POST", "/v1/leases/job/acquire", `{"holder":"h"}`).is(409, "lease_held"),
		"release":      a.do("POST", "/v1/leases/job/release", fmt.Sprintf(`{"token":%d}`, token)).is(200, "").has("released", false),
		"unlock":       a.do("UNLOCK", "/tf/net", lock).is(409, "lease_held"),
		"force-unlock": a.do("UNLOCK", "/tf/net", "").is(409, "lease_held"),
		"lock":         a.do("LOCK", "/tf/net", next),
	} {
		if !bytes.Contains(got.raw, []byte("before a restore")) || !bytes.Contains(got.raw, []byte("fencepost unblock")) {
			t.Errorf("%s: %d %s", what, got.status, got.raw)
		}
	}
	a.do("GET", "/v1/leases/job", "").is(200, "").has("blocked", true)

	a.do("POST", "/v1/unblock", `{"name":"tf/net"}`).is(200, "").has("count", 1)
	a.do("UNLOCK", "/tf/net", "").is(200, "")
	a.do("LOCK", "/tf/net", next).is(200, "")
	a.do("POST", "/v1/unblock", `{"name":"tf/net"}`).is(200, "").has("count", 0)
	a.do("UNLOCK", "/tf/net", next).is(200, "").has("released", true)
	a.do("POST", "/v1/leases/job/acquire", `{"holder":"h"}`).is(409, "lease_held")
}

func TestAnOrdinaryGraceIsNotUnblocked(t *testing.T) {
	a := newAPI(t)
	a.jump()
	a.do("POST", "/v1/leases/job/acquire", `{"holder":"h","ttl_ms":1000,"grace_ms":60000}`).is(200, "")
	a.node.pass(2000)
	a.do("POST", "/v1/unblock", `{"all":true}`).is(200, "").has("count", 0)
	for _, got := range []*answer{a.do("POST", "/v1/leases/job/acquire", `{"holder":"h"}`).is(409, "lease_held"), a.do("GET", "/v1/leases/job", "")} {
		if bytes.Contains(got.raw, []byte("block")) {
			t.Errorf("got %s", got.raw)
		}
	}
}

func TestUnblockTakesNoMissingNameForAll(t *testing.T) {
	a := newAPI(t)
	a.holdForADay("job")
	a.jump()
	for _, body := range []string{"", `{}`, `{"name":""}`, `{"name":null}`, `{"all":false}`, `{"name":"job","all":true}`, `{"name":"a//b"}`, `{"all":true,"dry_run":null}`, `{"all":true,"dryrun":true}`} {
		a.do("POST", "/v1/unblock", body).is(400, "invalid_request")
	}
	a.do("POST", "/v1/unblock", `{"all":true,"dry_run":true}`).is(200, "").has("count", 1)
	a.do("GET", "/v1/leases/job", "").has("blocked", true)
}

func TestP10_UnblockingAllTakesSeveralEntries(t *testing.T) {
	var lines bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &lines, Level: hclog.Info}))
	unblockAll := func() *answer { return a.do("POST", "/v1/unblock", `{"all":true}`, "Authorization", bearer("ops")) }
	for i := range 2*fsm.MaxUnblock + 5 {
		a.holdForADay(fmt.Sprintf("job/%04d", i))
	}
	a.jump()
	a.holdForADay("job/new")

	a.node.onUnblock = func() error { return &cluster.NotUnderstoodError{Member: "n2", Understands: 2, Need: 3} }
	unblockAll().is(503, "not_ready")
	entries := 0
	a.node.onUnblock = func() error {
		if entries++; entries == 2 {
			return cluster.ErrNoLeader
		}
		return nil
	}
	unblockAll().is(504, "outcome_unknown")
	unblockAll().is(200, "").has("count", fsm.MaxUnblock+5)
	if held := a.node.state.Counts().Held; held != 1 {
		t.Errorf("%d leases are held, want only the new one", held)
	}
	for _, want := range []string{"unblocked a name: from=192.0.2.1:1234 principal=ops lease=job/0000 former_holder=old", "unknown outcome", "count=1005"} {
		if !strings.Contains(lines.String(), want) {
			t.Errorf("no %q in the audit log, which ends with\n%s", want, lines.Bytes()[lines.Len()-500:])
		}
	}
}
