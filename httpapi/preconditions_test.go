package httpapi

import (
	"bytes"
	"net/url"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestConditionalReads(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	token := token10(a.acquireToken("l"))
	tag := entityTag(a.do("PUT", "/v1/kv/k", "value", "Fencing-Token", token).is(200, "").number("version"))
	const match, none = "If-Match", "If-None-Match"
	for want, cases := range map[int][][]string{
		200: {
			{match, tag}, {match, "*"}, {match, `"a,b" , ,` + tag}, {match, `"0"`, match, tag}, {match, tag, none, `"0"`},
			{none, `"0", W/"99"`}, {none, ""}, {none, strings.Trim(tag, `"`)}, {none, `"0` + tag[1:]}, {none, `"a,` + tag},
		},
		304: {{none, tag}, {none, "*"}, {none, "W/" + tag}, {none, `"0",W/` + tag}, {none, `"0"`, none, tag}, {match, tag, none, tag}},
		412: {{match, `"0"`}, {match, "W/" + tag}, {match, ""}, {match, strings.Trim(tag, `"`)}, {match, `"0"`, none, tag}},
	} {
		for _, headers := range cases {
			for _, method := range []string{"GET", "HEAD"} {
				got := a.do(method, "/v1/kv/k", "", headers...)
				if got.status != want || got.header.Get("ETag") != tag || got.header.Get("Fencing-Watermark") != token || want == 304 && len(got.raw) > 0 {
					t.Errorf("%s %q: got %d %v %q, want %d", method, headers, got.status, got.header, got.raw, want)
				}
			}
			a.do("GET", "/v1/kv/missing", "", headers...).is(404, "not_found") // RFC 9110, 13.2.1
		}
	}
}

func TestAFollowerPassesOnNotModified(t *testing.T) {
	alsoOnTrunks(t, TestAFollowerPassesOnNotModified)
	t.Parallel()
	p := newPair(t)
	token := token10(p.do("POST", "/v1/leases/l/acquire", `{"holder":"h"}`).is(200, "").number("token"))
	tag := entityTag(p.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token).is(200, "").number("version"))
	if got := p.do("GET", "/v1/kv/k", "", "If-None-Match", tag).is(304, ""); got.header.Get("ETag") != tag {
		t.Errorf("got %v", got.header)
	}
	p.do("DELETE", "/v1/kv/k", "", "Fencing-Token", token, "If-Match", "*").is(200, "")
	p.do("DELETE", "/v1/kv/k", "", "Fencing-Token", token, "If-Match", "*").is(412, "version_mismatch")
}

func TestHeadersThatChangeTheMeaningOfAWriteAreNotIgnored(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	token := token10(a.acquireToken("l"))
	for _, value := range []string{"bytes 0-1/5", "bytes */5", ""} {
		a.invalid("Content-Range", "PUT", "/v1/kv/k", "he", "Fencing-Token", token, "Content-Range", value)
	}
	a.invalid("Content-Range", "POST", "/tf/state?ID=a", "{}", "Content-Range", "bytes 0-1/5")
	ops := `"token":` + token + `,"ops":[{"op":"fence","key":"k"}]}`
	for name, value := range map[string]string{"If-Match": `"1"`, "If-None-Match": "*", "Fencing-Guard": "held", "Fencing-Lease": "l"} {
		a.invalid(name, "POST", "/v1/txn", "{"+ops, name, value)
	}
	a.do("POST", "/v1/txn", `{"guard":"held","lease":"l",`+ops, "Fencing-Guard", "held", "Fencing-Lease", "l").is(200, "")
}

func TestABadNameIsToldItsCause(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	for name, want := range map[string]string{
		"/locks/x": `must not begin with "/": did you mean "locks/x"?`,
		"jobs/":    `must not end with "/": did you mean "jobs"?`,
		"a//b":     `must not contain "//": did you mean "a/b"?`,
		"a%0D":     `must not end with a line break: did you mean "a"?`,
		"/":        `must not begin with "/"`,
	} {
		a.do("POST", "/v1/leases/"+name+"/acquire", `{"holder":"h"}`).has("detail", "name "+want)
		a.do("GET", "/v1/kv/"+name, "").has("detail", "key "+want)
	}
}

func TestNamesThatAreNotInNFCAreLogged(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	a := newAPI(t)
	a.handler = New(a.node, Options{Logger: hclog.New(&hclog.LoggerOptions{Output: &log})})
	defer a.handler.Close()
	for _, c := range []struct {
		name string
		want int
	}{{"caf\u00e9", 0}, {"cafe\u0301", 2}} {
		token := a.acquireToken(url.PathEscape(c.name))
		a.do("PUT", "/v1/kv/"+url.PathEscape(c.name), "v", "Fencing-Token", token10(token)).is(200, "").has("key", c.name)
		if got := strings.Count(log.String(), "NFC"); got != c.want {
			t.Errorf("%+q: got %d warnings, want %d: %s", c.name, got, c.want, &log)
		}
	}
}

func TestQueriesAsTyped(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	for ttl, want := range map[string]int{"1d": 86_400_000, "10+s": 10_000, "5%20min": 300_000} {
		a.do("LOCK", "/tf/"+ttl+"?ttl="+ttl, `{"ID":"a","Who":"w"}`).is(200, "")
		a.do("GET", "/v1/leases/tf/"+ttl, "").has("ttl_ms", want)
	}
	a.invalid("from", "GET", "/v1/watch?kind=lease,%20kv&from=x", "") // so kind has passed
}
