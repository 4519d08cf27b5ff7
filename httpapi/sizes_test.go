package httpapi

import (
	"fmt"
	"strings"
	"testing"
)

func TestWhatIsTooLargeIsToldItsSizeAndTheLimit(t *testing.T) {
	a := newAPI(t)
	token := token10(a.acquireToken("t"))
	long := func(n int) string { return strings.Repeat("x", n) }
	list := func(n int, one string) string { return "[" + strings.Repeat(one+",", n-1) + one + "]" }
	acquire := func(name, body string, headers ...string) *answer {
		return a.do("POST", "/v1/leases/"+name+"/acquire", body, headers...)
	}
	txn := func(ops string) *answer { return a.do("POST", "/v1/txn", `{"token":`+token+`,"ops":`+ops+`}`) }
	var tokens []string
	for i := range 130 {
		tokens = append(tokens, fmt.Sprintf(`"l%d":1`, i))
	}

	for want, got := range map[string]*answer{
		"body has 600000 bytes, and the limit is 524288":                a.do("PUT", "/v1/kv/k", long(600_000), "Fencing-Token", token),
		"body has more than 524288 bytes, which is the limit":           a.chunked("PUT", "/v1/kv/k", long(600_000), "Fencing-Token", token),
		"body has 70000 bytes, and the limit is 65536":                  acquire("l", long(70_000)),
		"key has 600 bytes, and the limit is 512":                       a.do("GET", "/v1/kv/"+long(600), ""),
		"name has 600 bytes, and the limit is 512":                      acquire(long(600), `{"holder":"h"}`),
		"name has 600 bytes, and the limit is 507":                      a.do("GET", terraformPath+long(597), ""),
		"prefix has 600 bytes, and the limit is 512":                    a.do("GET", "/v1/kv?prefix="+long(600), ""),
		"after has 600 bytes, and the limit is 514":                     a.do("GET", "/v1/leases?after="+long(600), ""),
		"holder has 300 bytes, and the limit is 256":                    acquire("l", `{"holder":"`+long(300)+`"}`),
		"metadata has 5001 bytes, and the limit is 4096":                acquire("l", `{"holder":"h","metadata":{"a":"`+long(5000)+`"}}`),
		"Idempotency-Key has 200 bytes, and the limit is 128":           acquire("l", `{"holder":"h"}`, "Idempotency-Key", long(200)),
		"Content-Type has 300 bytes, and the limit is 256":              a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token, "Content-Type", long(300)),
		"ops has 200 elements, and the limit is 128":                    txn(list(200, `{"op":"fence","key":"k"}`)),
		"ops has more than 128 elements, which is the limit":            txn("[" + strings.Repeat(`{"op":"fence","key":"k"},`, 200)),
		"ops[0].content_type has 300 bytes, and the limit is 256":       txn(`[{"op":"put","key":"k","value_base64":"","content_type":"` + long(300) + `"}]`),
		"ops[0].value_base64 has 600000 bytes, and the limit is 524288": txn(`[{"op":"put","key":"k","value_base64":"` + base64Of(600_000) + `"}]`),
		"tokens has 130 elements, and the limit is 128":                 a.do("POST", "/v1/txn", `{"tokens":{`+strings.Join(tokens, ",")+`},"ops":[]}`),
		"leases has 1500 elements, and the limit is 1000":               a.do("POST", "/v1/renew", `{"leases":`+list(1500, `{"name":"t","token":1}`)+`}`),
	} {
		if got.body["detail"] != want {
			t.Errorf("got %s, want the detail %q", got.raw, want)
		}
	}
}
