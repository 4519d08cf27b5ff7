package httpapi

import (
	"encoding/json"
	"testing"
	"time"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

func TestStatusShowsAThrottledClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		a.handler.limits.ClientRate = 1
		rate := func(caller string) wire.Limit {
			var c wire.Cluster
			if err := json.Unmarshal(a.do("GET", "/v1/cluster", "", "Authorization", bearer(caller)).is(200, "").raw, &c); err != nil {
				t.Fatal(err)
			}
			return c.Limits[len(c.Limits)-1]
		}
		a.do("GET", "/v1/whoami", "", "Authorization", bearer("worker")).is(200, "")
		a.do("GET", "/v1/whoami", "", "Authorization", bearer("worker")).is(429, "too_many_requests")
		for caller, by := range map[string]string{"ops": "worker", "reader": ""} {
			if l := rate(caller); l.Name != "max-client-rate" || !l.Full || l.By != by || l.Remedy == "" {
				t.Errorf("%s sees %+v", caller, l)
			}
		}
		time.Sleep(admission.ThrottledFor)
		if l := rate("ops"); l.Full {
			t.Errorf("later: %+v", l)
		}
	})
}
