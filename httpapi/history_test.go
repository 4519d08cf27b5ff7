package httpapi

import (
	"testing"
	"time"

	"fencepost/httpapi/internal/admission"
	"fencepost/scripts/testkit/bubble"
)

// A query may wait for the history's files or for other nodes, and large writes must not wait behind it.
func TestQueriesOfTheHistoryShareNoPlacesWithWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newAPI(t)
		for _, class := range []admission.Class{admission.Heavy, admission.Keys, admission.Common} {
			fill(a, class, 0)
		}
		began := time.Now()
		a.do("GET", "/v1/history/db", "").is(200, "")
		a.do("GET", "/v1/refusals", "").is(200, "")
		if took := time.Since(began); took > 0 {
			t.Errorf("they waited %s", took)
		}
	})
}
