package call

import (
	"testing"
	"time"

	"fencepost/httpapi/wire"
)

func TestOnlyWhatMeansTheSameInALineGoesOnAStream(t *testing.T) {
	put := Short{Op: wire.StreamOpPut, Name: "k"}
	acquire := Short{Op: wire.StreamOpAcquire, Name: "l"}
	for name, test := range map[string]struct {
		req  Request
		want bool
	}{
		"a put":                       {Request{Short: put, Key: "mine"}, true},
		"an acquire":                  {Request{Short: acquire}, true},
		"a transaction":               {Request{Short: Short{Op: wire.StreamOpTxn}}, true},
		"a list":                      {Get("/v1/kv", nil), false},
		"a wait":                      {Request{Short: acquire, Wait: time.Second}, false},
		"an acquire with its own key": {Request{Short: acquire, Key: "mine"}, false},
		"a large value":               {Request{Short: put, Body: make([]byte, wire.MaxStreamLine)}, false},
		"no name":                     {Request{Short: Short{Op: wire.StreamOpGet}}, false},
		"a name that is not UTF-8":    {Request{Short: Short{Op: wire.StreamOpGet, Name: "\xff"}}, false},
		"a key that HTTP would trim":  {Request{Short: put, Key: "mine "}, false},
	} {
		if got := test.req.fitsStream(); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
