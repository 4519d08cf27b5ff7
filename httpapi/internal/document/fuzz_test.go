package document

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"math/big"
	"reflect"
	"regexp"
	"testing"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// What is taken is JSON, and means the same to encoding/json.
func FuzzBody(f *testing.F) {
	for _, s := range []string{
		`{"holder":"h"}`, `{"holder":"h","ttl_ms":5000,"wait_ms":0,"metadata":{"a":"b","":"\u00e9\ud83d\ude00"},"slots":1,"take":1,"grace_ms":0}`,
		`{"holder":"\"\\\/\b\f\n\r\t"}`, `{"holder":"h","ttl_ms":1e3}`, ` { "holder" : "h" } `, `{"holder":"h","holder":"h"}`, `{"holder":"\ud800\u0041"}`,
		`{"leases":[{"name":"a","token":1}]}`, `{"token":1,"ops":[{"op":"put","key":"k","value_base64":"AQ=="}]}`, `{"holder":"h"}}`, `[[[[[[`, "{\"\x00",
		"\ufeff" + `{"metadata":{"a":null,"b":"c"},"holder":"h","slots":2.0,"take":null}`, `{"tokens":{"a":1,"b":2.0},"ops":[{"op":"fence","key":"k","lease":"a"}]}`,
		`{"holder":"7","ttl_ms":"500","metadata":[]}`, `{"tokens":{"a":"1"},"ops":[{"op":"fence","key":"1","if_version":"0"}]}`, `{"token":"1","tokens":[]}`,
	} {
		f.Add([]byte(s))
	}
	bounds := BoundArrays(128, 1000, admission.New().Low)
	f.Fuzz(func(t *testing.T, data []byte) {
		var many RenewMany
		if Decode(data, &many, bounds) == nil {
			var w wire.RenewManyRequest
			unmarshal(t, data, &w)
			for i, r := range many.Leases {
				if r.TTLMS != nil {
					r.Renewal.TTLMS = *r.TTLMS
				}
				if r.Renewal != w.Leases[i] {
					t.Fatalf("got %+v, want %+v", r.Renewal, w.Leases[i])
				}
			}
		}
		var txn Txn
		if DecodeTxn(data, &txn, bounds) == nil {
			var w wire.TxnRequest
			unmarshal(t, data, &w)
			if txn.Token != nil && *txn.Token != w.Token || !maps.Equal(txn.Tokens, w.Tokens) || len(txn.Ops) != len(w.Ops) {
				t.Fatalf("got %+v, want %+v", txn, w)
			}
		}
		q := wire.AcquireRequest{TTLMS: 10_000, Slots: 1, Take: 1}
		w := q
		if err := Decode(data, &q); err != nil {
			if e, ok := errors.AsType[*problem.Error](err); !ok || e.Field == "" || e.Detail == "" {
				t.Fatalf("an error that names nothing: %v", err)
			}
			return
		}
		unmarshal(t, data, &w)
		if !reflect.DeepEqual(q, w) {
			t.Fatalf("got %+v, want %+v", q, w)
		}
	})
}

func unmarshal(t *testing.T, data []byte, into any) {
	t.Helper()
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	var tree any
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	if err := d.Decode(&tree); err != nil || !json.Valid(data) {
		t.Fatalf("%q was taken, but: %v", data, err)
	}
	plain, _ := json.Marshal(plainTree(tree, ""))
	d = json.NewDecoder(bytes.NewReader(plain))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		t.Fatalf("%q was taken, but: %v", data, err)
	}
}

var numberPath = regexp.MustCompile(`^/tokens/|^(/leases|/ops)?/(token|\w+_ms|slots|take|if_version)$`)

// plainTree drops the members that are null, and writes whole numbers in digits, and empty maps as {}.
func plainTree(tree any, path string) any {
	switch v := tree.(type) {
	case map[string]any:
		for name, member := range v {
			v[name] = plainTree(member, path+"/"+name)
			if member == nil {
				delete(v, name)
			}
		}
	case string:
		if numberPath.MatchString(path) {
			return json.Number(v)
		}
	case []any:
		if len(v) == 0 && (path == "/metadata" || path == "/tokens") {
			return map[string]any{}
		}
		for i := range v {
			v[i] = plainTree(v[i], path)
		}
	case json.Number:
		if n, ok := new(big.Rat).SetString(string(v)); ok && n.IsInt() {
			return n.Num()
		}
	}
	return tree
}
