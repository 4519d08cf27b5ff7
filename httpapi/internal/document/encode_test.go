package document

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

// The library is experimental, so these cases pin what the API needs from it and from each option.
func TestEncoderOptions(t *testing.T) {
	type optional struct {
		Number  uint64            `json:"number,omitempty"`
		Flag    bool              `json:"flag,omitempty"`
		Text    string            `json:"text,omitempty"`
		List    []string          `json:"list,omitempty"`
		Map     map[string]string `json:"map,omitempty"`
		Pointer *string           `json:"pointer,omitempty"`
		Count   uint64            `json:"count,omitzero"`
		Items   []string          `json:"items,omitzero"`
	}
	for _, c := range []struct {
		name  string
		value any
		want  string
	}{
		{"empty fields are left out", optional{List: []string{}, Map: map[string]string{}}, `{}`},
		{"omitempty keeps a pointer to an empty string", &optional{Pointer: new("")}, `{"pointer":""}`},
		{"omitzero keeps an empty list", optional{Items: []string{}}, `{"items":[]}`},
		{"numbers are exact", optional{Number: math.MaxUint64}, `{"number":18446744073709551615}`},
		{"maps are sorted", map[string]int{"d": 4, "c": 3, "b": 2, "a": 1}, `{"a":1,"b":2,"c":3,"d":4}`},
		{"only required escapes", "<&>\"\n", `"<&>\"\n"`},
		{"invalid UTF-8 is replaced", "a\xff", "\"a\ufffd\""},
		{"invalid names may be written alike", map[string]int{"\xfe": 1, "\xff": 1}, "{\"\ufffd\":1,\"\ufffd\":1}"},
	} {
		if got := string(new(Encoder).Append(nil, c.value)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// Clients loop over the lists of an answer without checking for null.
func TestANilListIsWrittenAsAnEmptyOne(t *testing.T) {
	var answer struct {
		List []wire.Key
		Map  map[string]string
	}
	if got, want := string(new(Encoder).Append(nil, answer)), `{"List":[],"Map":{}}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestEncoderPanicsWhereTheLibraryFails(t *testing.T) {
	for _, v := range []any{struct{ F float64 }{math.NaN()}, struct{ C chan int }{}, wire.StreamAnswer{Result: json.RawMessage("{")}} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, "json: ") {
					t.Errorf("%T: got %s, want a panic with the library's error", v, got)
				}
			}()
			new(Encoder).Append(nil, v)
		}()
	}
}

func BenchmarkEncoder(b *testing.B) {
	lease := wire.Lease{Name: "jobs/nightly", Held: true, Holder: "worker-1", Token: 41, Holders: []wire.Holder{{Holder: "worker-1", Token: 41}}}
	for _, v := range []any{
		&wire.Put{Key: "reports/today", Version: 57, Watermark: 41},
		&wire.Acquired{Name: "jobs/nightly", Holder: "worker-1", Token: 41, TTLMS: 10000, Metadata: map[string]string{"host": "a"}},
		&wire.Event{Index: 57, Kind: wire.EventRefused, Key: "reports/today", Holder: "worker-1", Token: 41},
		&wire.Leases{Leases: slices.Repeat([]wire.Lease{lease}, 100)},
	} {
		b.Run(reflect.TypeOf(v).Elem().Name(), func(b *testing.B) {
			b.ReportAllocs()
			var encoder Encoder
			var buffer []byte
			for b.Loop() {
				buffer = encoder.Append(buffer[:0], v)
			}
		})
	}
}
