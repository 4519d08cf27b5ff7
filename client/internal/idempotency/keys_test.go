package idempotency

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/wire"
)

func TestIdleLanesAreBounded(t *testing.T) {
	var keys Keys
	var used wire.Lane
	used.NextKey(0)
	for range maxIdleLanes + 1 {
		keys.ReturnLane(used)
	}
	if len(keys.idle) != maxIdleLanes {
		t.Errorf("%d lanes are kept, want %d", len(keys.idle), maxIdleLanes)
	}
}

func TestAKeyExpiresAMinuteAfterItsLastRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var keys Keys
		check := func(what string, retryFor time.Duration, wantUntilMS string) {
			t.Helper()
			key, _ := keys.Next(new(wire.Lane), retryFor)
			if !strings.HasSuffix(key, wire.KeyUntilMark+wantUntilMS) {
				t.Errorf("%s: got %s, want a key until %s", what, key, wantUntilMS)
			}
		}
		check("without the clock", time.Second, "0")
		keys.SetClock(1000, time.Now())
		time.Sleep(2 * time.Second)
		check("with the clock", 30*time.Second, "93000")
		check("a long call", Lifetime, "0")
	})
}
