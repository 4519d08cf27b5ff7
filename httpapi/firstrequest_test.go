package httpapi

import (
	"strconv"
	"strings"
	"testing"
)

func TestAJSONBodyIsServedWhateverItsType(t *testing.T) {
	a := newAPI(t)
	for i, contentType := range []string{"text/plain;charset=UTF-8", "application/octet-stream", "text/plain; charset=ISO-8859-1", "text/json", "*/*"} {
		lease := "/v1/leases/l" + strconv.Itoa(i)
		token := token10(a.do("POST", lease+"/acquire", `{"holder":"h"}`, "Content-Type", contentType).is(200, "").number("token"))
		a.do("POST", lease+"/renew", `{"token":`+token+`}`, "Content-Type", contentType).is(200, "")
		a.do("POST", "/v1/txn", `{"token":`+token+`,"ops":[{"op":"check","key":"k","if_version":0}]}`, "Content-Type", contentType).is(200, "")
		a.do("POST", lease+"/release", `{"token":`+token+`}`, "Content-Type", contentType).is(200, "").has("released", true)
	}
}

func TestAGETOfAVerbIsToldToPOST(t *testing.T) {
	a := newAPI(t)
	const missing = "no lease of this name is on record"
	for _, verb := range []string{"acquire", "renew", "release", "cancel"} {
		a.do("GET", "/v1/leases/h/"+verb, "").is(404, "not_found").has("detail", missing+"; to "+verb+", send a POST, not a GET: POST /v1/leases/{name}/"+verb)
	}
	a.do("GET", "/v1/kv/k/fence", "").is(404, "not_found").has("detail", "the key has no value; to fence, send a POST, not a GET: POST /v1/kv/{key}/fence")
	for _, name := range []string{"acquire", "h/fence", "h/reacquire"} {
		a.do("GET", "/v1/leases/"+name, "").is(404, "not_found").has("detail", missing)
	}

	a.do("POST", "/v1/leases/h/acquire/acquire", `{"holder":"h"}`).is(200, "")
	a.do("GET", "/v1/leases/h/acquire", "").is(200, "").has("name", "h/acquire")

	newGuardedAPI(t, nil).do("GET", "/v1/leases/jobs/h/acquire", "", "Authorization", bearer("other")).is(403, "forbidden").
		has("detail", "other may not read jobs/h/acquire; to acquire, send a POST, not a GET: POST /v1/leases/{name}/acquire")
}

func TestAWrongPathOrAFormIsToldWhatIsRight(t *testing.T) {
	a := newAPI(t)
	for _, path := range []string{"/v1/lease/h/acquire", "/v1/", "/v1"} {
		// Python clients look for the first words.
		got := string(a.do("POST", path, "").is(404, "not_found").raw)
		if !strings.Contains(got, "no such path") || !strings.Contains(got, "/v1/openapi.json") {
			t.Errorf("%s: got %s", path, got)
		}
	}
	for path, want := range map[string]string{
		"/v1/leases/h/acquire": `such as {"holder":"me","ttl_ms":10000}`,
		"/v1/leases/h/renew":   `such as {"token":9}`,
		"/v1/leases/h/release": `such as {"token":9}`,
		"/v1/txn":              "as described at /v1/openapi.json",
	} {
		for _, body := range []string{"token=9", "", "--boundary\r\nContent-Disposition: form-data"} {
			a.do("POST", path, body).is(400, "invalid_request").has("detail", "body must be a JSON object, "+want)
		}
	}
}
