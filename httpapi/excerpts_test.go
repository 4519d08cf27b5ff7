package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/cluster/backup"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

const (
	maxRefusalBytes = 8 << 10
	cutMark         = "...(cut from "
	control         = `\u0001` // one byte, of which JSON makes six
)

func wantCut(t *testing.T, what string, refusal []byte) {
	t.Helper()
	if len(refusal) > maxRefusalBytes || !bytes.Contains(refusal, []byte(cutMark)) {
		t.Errorf("%s: got %d bytes, want at most %d and a visible cut: %.300s", what, len(refusal), maxRefusalBytes, refusal)
	}
}

// hugeTxns are malformed transactions of almost a megabyte, or of half of one.
func hugeTxns() map[string]string {
	const size = 1_000_000
	name, digits := strings.Repeat("x", size), strings.Repeat("9", size)
	level := `{"` + name[:90] + `":`
	return map[string]string{
		"a number":                  `{"token":` + digits + `}`,
		"a fraction":                `{"token":0.` + digits + `}`,
		"an exponent":               `{"token":1e` + digits + `}`,
		"a field":                   `{"` + name + `":1}`,
		"a field of digits":         `{"` + digits + `":1}`,
		"a field of slashes":        `{"` + strings.Repeat("/", size) + `":1}`,
		"a field of controls":       `{"` + strings.Repeat(control, size/6) + `":1}`,
		"a field of an operation":   `{"ops":[{"` + name + `":1}]}`,
		"a field that is null":      `{"` + name + `":null}`,
		"a name given twice":        `{"tokens":{"` + name[:size/2] + `":1,"` + name[:size/2] + `":1}}`,
		"a name of null":            `{"tokens":{"` + name + `":null}}`,
		"a name of a quoted number": `{"tokens":{"` + name + `":"x"}}`,
		"a name and a number":       `{"tokens":{"` + name[:size/2] + `":` + digits[:size/2] + `}}`,
		"a name of a syntax error":  `{"tokens":{"` + name + `":?}}`,
		"a syntax error far down":   `{"guard":` + strings.Repeat(level, document.MaxDepth-2) + `?`,
		"deep objects":              `{"guard":` + strings.Repeat(level, document.MaxDepth+1),
		"deep objects after a null": `{"token":null,"guard":` + strings.Repeat(level, document.MaxDepth+1),
		"deep arrays":               `{"guard":` + strings.Repeat("[", size),
	}
}

func TestAHugeBodyGetsAShortRefusal(t *testing.T) {
	a := newAPI(t)
	for what, body := range hugeTxns() {
		got := a.do("POST", "/v1/txn", body).is(400, "invalid_request")

		if !strings.HasPrefix(what, "deep") {
			wantCut(t, what, got.raw)
		} else if want := "body is nested too deep: the limit is 10000 levels"; got.body["detail"] != want {
			t.Errorf("%s: got %.300s, want %q", what, got.raw, want)
		}
	}
}

func TestTheLimitOfNestingIsTheOneThatIsStated(t *testing.T) {
	a := newAPI(t)
	nested := func(levels int) *answer {
		return a.do("POST", "/v1/txn", `{"guard":`+strings.Repeat("[", levels-1)+strings.Repeat("]", levels-1)+"}")
	}
	nested(document.MaxDepth).has("detail", "guard must be a string, not an array")
	nested(document.MaxDepth+1).has("detail", "body is nested too deep: the limit is 10000 levels")
}

// Allocated bytes stand for the processor's time, which depends on the machine's load.
// The JSON library copies a huge name a few times, but no cost may grow with the square of the size.
func TestRefusingAHugeBodyCostsAboutAsMuchAsAcceptingOne(t *testing.T) {
	a := newAPI(t)
	allocated := func(body string, status int) uint64 {
		var before, after runtime.MemStats
		w := httptest.NewRecorder()
		r := httptest.NewRequest("POST", "/v1/txn", strings.NewReader(body))
		runtime.ReadMemStats(&before)
		a.handler.ServeHTTP(w, r)
		runtime.ReadMemStats(&after)
		if w.Code != status {
			t.Fatalf("got %d, want %d: %.300s", w.Code, status, w.Body)
		}
		return after.TotalAlloc - before.TotalAlloc
	}
	put := `{"op":"put","key":"%s","value_base64":"` + base64Of(375_000) + `"}`
	// The token in quotes makes it take both passes of the decoder, as a refusal may.
	wellFormed := allocated(fmt.Sprintf(`{"token":"%d","ops":[`+put+`,`+put+`]}`, a.acquireToken("l"), "a", "b"), 200)

	for what, body := range hugeTxns() {
		if got := allocated(body, 400); got > 8*wellFormed {
			t.Errorf("%s: allocated %d bytes, and %d for a well-formed body", what, got, wellFormed)
		}
	}
}

func TestTheLongestEchoFitsIntoARefusal(t *testing.T) {
	name := strings.Repeat(control, (problem.MaxEcho-len(`"tokens."`))/len(control))
	number := strings.Repeat("9", problem.MaxEcho-len(`""`))

	got := newAPI(t).do("POST", "/v1/txn", `{"tokens":{"`+name+`":`+number+`}}`).is(400, "invalid_request").raw

	if len(got) > maxRefusalBytes || bytes.Contains(got, []byte(cutMark)) {
		t.Errorf("got %d bytes, want at most %d and no cut: %.300s", len(got), maxRefusalBytes, got)
	}
}

func TestHugeParametersAndHeadersAreCutInARefusal(t *testing.T) {
	a := newAPI(t)
	long := strings.Repeat("x", 30_000)
	a.node.onRestore = func(*backup.Spool, cluster.RestoreOptions) (cluster.Restored, error) {
		return cluster.Restored{}, fmt.Errorf("%w, %s", cluster.ErrForeignBackup, long)
	}
	saved := string(a.do("GET", "/v1/snapshot", "").raw)

	for what, got := range map[string]*answer{
		"a parameter":             a.do("GET", "/v1/kv?"+long, ""),
		"a parameter of controls": a.do("GET", "/v1/kv?"+strings.Repeat("%01", 20_000), ""),
		"a header in Connection":  a.do("GET", "/v1/kv", "", "Connection", long, long, "1"),
		"a name in metadata":      a.do("POST", "/v1/leases/l/acquire", `{"metadata":{"`+long+`":1}}`),
		"a backup's cluster":      a.do("POST", "/v1/snapshot/restore", saved),
	} {
		wantCut(t, what, got.raw)
	}

	a.handler.origins.address = "n1:7001"
	w := httptest.NewRecorder()
	a.handler.ServeHTTP(w, httptest.NewRequest("GET", "http://"+long+".test/v1/kv", nil))
	wantCut(t, "the host", w.Body.Bytes())
}

func TestHugeInputOnAStreamIsCutInTheRefusalAndInTheLog(t *testing.T) {
	var log bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &log, JSONFormat: true}))
	long := strings.Repeat(control, 2500)
	open := func() *rawStream { return a.openStream("Authorization", bearer("worker")) }

	for what, got := range map[string]*wire.Problem{
		"a forbidden name": open().ask(`{"id":1,"op":"get","name":"`+long+`"}`, wire.CodeForbidden).Problem,
		"a field of a body": open().ask(`{"id":1,"op":"acquire","name":"jobs/a","idempotency_key":"k","body":{"`+long+`":1}}`,
			wire.CodeInvalidRequest).Problem,
	} {
		refusal, _ := json.Marshal(got)
		wantCut(t, what, refusal)
	}
	wantCut(t, "the log", log.Bytes())

	for what, line := range map[string]string{
		"a field of a line": `{"` + long + `":1}`,
		"an id":             `{"id":` + strings.Repeat("9", 15_000) + `}`,
	} {
		s := open()
		s.send(line)
		refusal, _ := json.Marshal(s.endsWith(wire.CodeInvalidRequest))
		wantCut(t, what, refusal)
	}
}

func TestALockIDIsCutOnlyIfNoLockCanHaveIt(t *testing.T) {
	var log bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &log, JSONFormat: true}))
	do := func(method, target, body string) *answer {
		return a.do(method, target, body, "Authorization", bearer("tf"))
	}
	lockOf := func(id string) string { return `{"ID":"` + id + `","Who":"me"}` }
	longest := strings.Repeat("x", 4096-len(lockOf("")))
	tooLong := strings.Repeat("%01", 4000) // no body of a LOCK has room for it
	do("LOCK", "/tf/other", lockOf(longest+"x")).is(413, "too_large")
	do("LOCK", "/tf/other", lockOf(longest)).is(200, "")
	do("LOCK", "/tf/s", lockOf("a")).is(200, "")

	wantCut(t, "POST", do("POST", "/tf/s?ID="+tooLong, "{}").raw)
	wantCut(t, "the log", log.Bytes())
	wantCut(t, "DELETE", do("DELETE", "/tf/s?earlier=true&ID="+tooLong, "").raw)

	if got := do("UNLOCK", "/tf/s", lockOf(longest)).is(409, "lease_lost").raw; !bytes.Contains(got, []byte(longest)) {
		t.Errorf("a valid ID was cut: %.300s", got)
	}
}

func TestAValidNameStaysWholeInARefusalAndInTheLog(t *testing.T) {
	var log bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &log}))
	name := strings.Repeat("é", 256)
	path := "/v1/leases/" + strings.Repeat("%C3%A9", 256) + "/acquire"

	forbidden := a.do("POST", path, "{}", "Authorization", bearer("reader")).is(403, "forbidden")
	invalid := a.do("POST", "/v1/txn", `{"tokens":{"`+name+`":true}}`, "Authorization", bearer("all")).is(400, "invalid_request")

	forbidden.has("detail", "reader may not acquire "+name)
	invalid.has("field", "tokens."+name)
	if got := log.String(); !strings.Contains(got, path) || !strings.Contains(got, name) {
		t.Errorf("the log lacks the path or the name: %s", got)
	}
}
