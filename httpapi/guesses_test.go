package httpapi

import (
	"strings"
	"testing"
)

func TestAWrongGuessIsToldWhatExists(t *testing.T) {
	a := newAPI(t)
	for _, tt := range []struct {
		method, target, body string
		status               int
		want                 string
	}{
		{"POST", "/v1/leases/x/acquire", `{"ttl":"30s"}`, 400, "ttl_ms"},
		{"POST", "/v1/leases/x/acquire", `{"wait":null}`, 400, "wait_ms"},
		{"POST", "/v1/leases/x/renew", `{"token":1,"ttl":30}`, 400, "are: token, ttl_ms"},
		{"POST", "/v1/renew", `{"leases":[{"ttlMs":30}]}`, 400, "are: name, token, ttl_ms"},
		{"POST", "/v1/txn", `{"ops":[{"val":"a"}]}`, 400, "value_base64"},
		{"GET", "/v1/kv?start=a", "", 400, "prefix"},
		{"POST", "/v1/leases/x/acquire?ttl=30s", `{}`, 400, "takes none"},
		{"POST", "/v1/leases/x", `{}`, 404, "POST /v1/leases/{name}/acquire"},
		{"POST", "/v1/leases/x/unlock", `{}`, 404, "POST /v1/leases/{name}/release"},
		{"DELETE", "/v1/leases/x", "", 405, "POST /v1/leases/{name}/release"},
		{"POST", "/v1/kv/x", "a", 404, "PUT /v1/kv/{key}"},
	} {
		got := a.do(tt.method, tt.target, tt.body)
		detail, _ := got.body["detail"].(string)
		if got.status != tt.status || !strings.Contains(detail, tt.want) {
			t.Errorf("%s %s %s: got %d %q, want %d with %q", tt.method, tt.target, tt.body, got.status, detail, tt.status, tt.want)
		}
	}
}
