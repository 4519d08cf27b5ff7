package httpapi

import (
	"fmt"
	"strings"
	"testing"
)

func TestDigitsInQuotesAreANumber(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	token := a.do("POST", "/v1/leases/l/acquire", `{"holder":"7","ttl_ms":"60000"}`).is(200, "").has("holder", "7", "ttl_ms", 60000).number("token")
	post := func(path, body string, headers ...string) *answer {
		t.Helper()
		return a.do("POST", path, fmt.Sprintf(body, token), headers...)
	}
	post("/v1/leases/l/renew", `{"token":"%d","ttl_ms":7e4}`).is(200, "").has("token", token, "ttl_ms", 70000)
	post("/v1/renew", `{"leases":[{"name":"l","token":"%d","ttl_ms":null}]}`).is(200, "")
	const create = `{"tokens":{"l":"%d"},"ops":[{"op":"put","lease":"l","key":"k","value_base64":"1234","if_version":"0"}]}`
	version := post("/v1/txn", create, "Idempotency-Key", "create").is(200, "").number("version")
	post("/v1/txn", create, "Idempotency-Key", "create").is(200, "").has("version", version)
	post("/v1/txn", create).is(412, "version_mismatch")
	a.do("POST", "/v1/txn", `{"token":"9007199254740991","ops":[{"op":"fence","key":"k"}]}`).is(422, "token_not_issued").has("token", uint64(9007199254740991))
	for range 2 {
		post("/v1/leases/l/release", `{"token":"%d"}`, "Idempotency-Key", "release").is(200, "").has("released", true)
	}
}

func TestOtherStringsAreNoNumber(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	for _, text := range []string{"", "null", " 1", `1\n`, "+1", "-1", "01", "1.0", "1e3", "0x1", "1_0", "１", "9007199254740992", "18446744073709551617"} {
		a.invalid("token", "POST", "/v1/leases/l/release", `{"token":"`+text+`"}`)
		a.invalid("ops[0].if_version", "POST", "/v1/txn", `{"token":"1","ops":[{"op":"fence","key":"k","if_version":"`+text+`"}]}`)
	}
	a.invalid("token", "POST", "/v1/leases/l/release", `{"token":"1","token":1}`)
	a.invalid("understands", "POST", "/v1/cluster/members", `{"name":"n","id":"i","raft_addr":"a:1","http_addr":"a:2","understands":"4294967297"}`)
	// The array is limited while it is read, so its last element is never looked at.
	a.invalid("leases", "POST", "/v1/renew", `{"leases":[`+strings.Repeat(`{"name":"l","token":"1"},`, 1000)+`true]}`)
}

func TestAWeakTagIsTheVersionOfAWrite(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	token := token10(a.do("POST", "/v1/leases/l/acquire", `{"holder":"h"}`).number("token"))
	for _, write := range [][2]string{{"PUT", "/v1/kv/k"}, {"POST", "/v1/kv/k/fence"}, {"DELETE", "/v1/kv/k"}} {
		version := a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token).is(200, "").number("version")
		a.do(write[0], write[1], "", "Fencing-Token", token, "If-Match", "W/"+entityTag(version-1)).is(412, "version_mismatch")
		for range 2 {
			a.do(write[0], write[1], "", "Fencing-Token", token, "If-Match", "W/"+entityTag(version), "Idempotency-Key", write[0]).is(200, "")
		}
	}
}

func TestBase64MayHaveLineBreaks(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	token := a.do("POST", "/v1/leases/l/acquire", `{"holder":"h"}`).number("token")
	for encoded, want := range map[string]string{`aGVs\nbG8=\n`: "hello", `aG\r\nk=\r\n`: "hi", `\n`: ""} {
		a.do("POST", "/v1/txn", fmt.Sprintf(`{"token":%d,"ops":[{"op":"put","key":"k","value_base64":"%s"}]}`, token, encoded)).is(200, "")
		if got := a.do("GET", "/v1/kv/k", "").raw; string(got) != want {
			t.Errorf("%s: got %q, want %q", encoded, got, want)
		}
	}
}
