package httpapi

import (
	"strings"
	"testing"
)

// Values that a program might use as a marker for "missing" are refused like any invalid value.
func TestNoValueStandsForAMissingField(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	a.node.onTransfer = func(string) (string, error) { return "n2", nil }
	token := token10(a.node.grant("l", "h", 60_000))
	numbers := []string{"0", "-1", "9223372036854775807", "18446744073709551615", `""`}
	names := []string{`""`, `"/"`, `"\u0000"`}
	for _, tt := range []struct {
		path, body, field string // the field takes the place of the ? in the body
		values            []string
	}{
		{"/v1/leases/a/acquire", `{"holder":"h"?}`, "ttl_ms", numbers},
		{"/v1/leases/b/acquire", `{"holder":"h"?}`, "slots", numbers},
		{"/v1/leases/c/acquire", `{"holder":"h"?}`, "take", numbers},
		{"/v1/leases/l/renew", `{"token":T?}`, "ttl_ms", numbers},
		{"/v1/renew", `{"leases":[{"name":"l","token":T?}]}`, "leases[0].ttl_ms", numbers},
		{"/v1/leases/l/cancel", `{?}`, "ticket", numbers},
		{"/v1/cluster/transfer", `{?}`, "to", names},
		{"/v1/txn", `{"token":T,"ops":[{"op":"fence","key":"k"}]?}`, "lease", names},
		{"/v1/txn", `{"token":T,"ops":[{"op":"fence","key":"k"}]?}`, "guard", names},
		{"/v1/txn", `{"token":T,"ops":[{"op":"fence","key":"k"}]?}`, "tokens", []string{"{}"}},
		{"/v1/txn", `{"token":T,"ops":[{"op":"fence","key":"k"?}]}`, "ops[0].lease", names},
		{"/v1/txn", `{"token":T,"ops":[{"op":"fence","key":"k"?}]}`, "ops[0].to", names},
		{"/v1/txn", `{"tokens":{"l":T},"ops":[{"op":"fence","key":"k","lease":"l"}]?}`, "token", numbers},
		{"/v1/txn", `{"tokens":{"l":T},"ops":[{"op":"fence","key":"k","lease":"l"}]?}`, "lease", names},
	} {
		send := func(field string) *answer {
			body := strings.NewReplacer("T", token, "?", field).Replace(tt.body)
			body = strings.Replace(body, "{,", "{", 1)
			return a.do("POST", tt.path, body, "Idempotency-Key", body)
		}
		name := tt.field[strings.LastIndex(tt.field, ".")+1:]
		for _, value := range tt.values {
			if got := send(`,"` + name + `":` + value); got.status != 400 || !strings.Contains(got.body["detail"].(string), tt.field) {
				t.Errorf("%s with %s %s: got %d %s, want 400 that names the field", tt.path, tt.field, value, got.status, got.raw)
			}
		}
		send("").is(200, "")
	}
}
