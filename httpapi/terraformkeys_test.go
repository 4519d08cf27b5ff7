package httpapi

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// saveState locks a Terraform state and saves it, with its name as its text. The state stays locked.
func (a *api) saveState(name string) {
	a.t.Helper()
	a.do("LOCK", "/tf/"+name, lock("A", "alice@a")).is(200, "")
	a.do("POST", "/tf/"+name+"?ID=A", from(name)).is(200, "")
}

// wantStates checks that the states of saveState can still be read.
func (a *api) wantStates(names ...string) {
	a.t.Helper()
	for _, name := range names {
		if got := a.state(name); got != name {
			a.t.Errorf("the state %s is %q", name, got)
		}
	}
}

func (a *api) deletePrefix(body string, headers ...string) *answer {
	a.t.Helper()
	return a.do("POST", "/v1/delete-prefix", body, headers...)
}

func TestDeletePrefixRefusesToDestroyAStateThatItDoesNotCover(t *testing.T) {
	a := newAPI(t)
	a.saveState("net")
	a.saveState("net/prod")
	index := a.node.Status().Index

	for body, state := range map[string]string{
		`{"prefix":"tf/net/"}`:                    "net",
		`{"prefix":"tf/net/","dry_run":true}`:     "net",
		`{"prefix":"tf/net/","after":"tf/net/9"}`: "net",
		`{"prefix":"tf/net/","as_of":1}`:          "net",
		`{"prefix":"tf/net/0"}`:                   "net",
		`{"prefix":"tf/net/.l"}`:                  "net",
		`{"prefix":"tf/net/prod/"}`:               "net/prod",
	} {
		got := a.deletePrefix(body).is(400, "invalid_request").has("field", "prefix")
		if detail, _ := got.body["detail"].(string); !strings.Contains(detail, fmt.Sprintf("also destroy the Terraform state %q", state)) {
			t.Errorf("%s: got %q, want it to name %s", body, detail, state)
		}
	}

	if got := a.node.Status().Index; got != index {
		t.Errorf("the refusals moved the index from %d to %d", index, got)
	}
	a.wantStates("net", "net/prod")
}

func TestDeletePrefixDeletesTheStatesThatItCovers(t *testing.T) {
	for prefix, kept := range map[string][]string{
		"tf/":      nil,
		"tf/net":   {"team/a"},
		"tf/net/p": {"net", "team/a"},
		"tf/team/": {"net", "net/prod"},
	} {
		t.Run(prefix, func(t *testing.T) {
			a := newAPI(t)
			all := []string{"net", "net/prod", "team/a"}
			for _, name := range all {
				a.saveState(name)
			}

			// Each state has a head and a marker.
			a.deletePrefix(`{"prefix":"`+prefix+`"}`).is(200, "").has("count", 2*(len(all)-len(kept)))

			a.wantStates(kept...)
		})
	}
}

func TestDeletePrefixCountsOnlyTheKeysOfAStoredState(t *testing.T) {
	a := newAPI(t)
	put := func(key, lease string) {
		a.do("PUT", "/v1/kv/"+key, "v", "Fencing-Token", fmt.Sprint(a.acquireToken(lease))).is(200, "")
	}

	a.saveState("deleted")
	a.do("DELETE", "/tf/deleted?all=true&ID=A", "").is(200, "")
	a.deletePrefix(`{"prefix":"tf/deleted/"}`).is(200, "")

	put("tf/foreign/0", "other")
	a.deletePrefix(`{"prefix":"tf/foreign/"}`).is(200, "").has("count", 1)

	put("tf/notes/readme", "tf/notes")
	a.deletePrefix(`{"prefix":"tf/notes/"}`).is(200, "").has("count", 1)

	put("tf/large/10.173", "tf/large")
	a.deletePrefix(`{"prefix":"tf/large/10."}`).is(400, "invalid_request")
}

func TestP10_ARetryOfADeletionGetsItsOutcomeAlthoughAStateWasSavedSince(t *testing.T) {
	a := newAPI(t)
	a.saveState("net/prod")
	first := a.deletePrefix(`{"prefix":"tf/net/"}`, wire.HeaderIdempotencyKey, "once").is(200, "").has("count", 2)
	a.saveState("net")

	again := a.deletePrefix(`{"prefix":"tf/net/"}`, wire.HeaderIdempotencyKey, "once").is(200, "")

	if !bytes.Equal(again.raw, first.raw) {
		t.Errorf("the retry got %s, want %s", again.raw, first.raw)
	}
	a.deletePrefix(`{"prefix":"tf/net/0"}`, wire.HeaderIdempotencyKey, "once").is(422, "key_reused")
	a.wantStates("net")
}

// overtakenNode calls overtake between the check of a deletion and its log entry.
type overtakenNode struct {
	*memory
	overtake func()
}

func (n overtakenNode) DeletePrefix(ctx context.Context, received time.Time, c *fsmpb.DeletePrefix) (cluster.Reply[*fsmpb.Outcome], error) {
	n.overtake()
	return n.memory.DeletePrefix(ctx, received, c)
}

func TestDeletePrefixKeepsAStateThatIsSavedAfterItsCheck(t *testing.T) {
	a := newAPI(t)
	a.handler = New(overtakenNode{a.node, func() { a.saveState("net") }}, Options{Version: "test"})
	t.Cleanup(a.handler.Close)
	a.saveState("net/prod")

	indexOfSave := a.node.Status().Index + 2
	a.deletePrefix(fmt.Sprintf(`{"prefix":"tf/net/","as_of":%d}`, indexOfSave)).is(400, "invalid_request").has("field", "as_of")
	a.deletePrefix(`{"prefix":"tf/net/"}`).is(200, "").has("count", 2, "kept", 2)

	a.wantStates("net")
}

func TestAnEmptyUploadKeepsTheState(t *testing.T) {
	a := newAPI(t)
	a.saveState("demo")

	for _, body := range []string{
		"", "\n", " \t\r\n", "\v\f", "null", "null\n", " null ", "null\r\n", "null\nnull\n", strings.Repeat(" ", 1<<20),
		"\xef\xbb\xbf", "\xef\xbb\xbfnull\r\n", // UTF-8 with a byte order mark
		"\xff\xfe", "\xff\xfe\r\x00\n\x00", "\xff\xfen\x00u\x00l\x00l\x00\r\x00\n\x00", "\xfe\xff\x00n\x00u\x00l\x00l", // UTF-16
	} {
		t.Run(fmt.Sprintf("%.20q", body), func(t *testing.T) {
			a.t = t
			a.do("POST", "/tf/demo?ID=A", body).is(400, "invalid_request").has("field", "body")
			a.chunked("POST", "/tf/demo?ID=A", body).is(400, "invalid_request").has("field", "body")

			a.wantStates("demo")
		})
	}
}

func TestAnUploadThatHasMoreThanWhiteSpaceOrNullIsAccepted(t *testing.T) {
	a := newAPI(t)
	a.saveState("demo")
	for _, body := range []string{"{}", " {\"check_results\": null}\r\n", "\xef\xbb\xbf{}", "\xff\xfe{\x00}\x00", "nul", "null{}", "\x1f\x8b\x00"} {
		a.do("POST", "/tf/demo?ID=A", body).is(200, "")
	}
}

func TestAfterAcceptsTheKeysOfTheLongestStateName(t *testing.T) {
	a := newAPI(t)
	name := strings.Repeat("n", 504)
	a.saveState(name)
	a.do("LOCK", "/tf/n"+name, lock("A", "alice@a")).is(400, "invalid_request")
	a.do("GET", "/v1/kv?limit=1", "").is(200, "").has("next", "tf/"+name+"/.last")
	a.deletePrefix(`{"prefix":"tf/"}`).is(200, "") // a step must not begin among the keys of a stored state

	for _, suffix := range []string{"/.last", "/10.173"} {
		after := "tf/" + name + suffix
		a.do("GET", "/v1/kv?after="+after, "").is(200, "")
		a.deletePrefix(`{"prefix":"tf/","after":"`+after+`"}`).is(200, "")
	}
}
