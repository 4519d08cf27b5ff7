//go:build unix

package lock

import (
	"testing"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/bubble"
)

func TestAMarkedHolderIsAwaitedOnlyForSeconds(t *testing.T) {
	for _, tt := range []struct {
		name      string
		ttl, want time.Duration
		code      int
	}{
		{"a holder that has died", 3 * time.Second, 3 * time.Second, 0},
		{"a holder that stays", time.Hour, 6 * time.Second, 9},
	} {
		bubble.Test(t, func(t *testing.T) {
			c, err := newHangingNode(t, "nothing").openLinkAndTimer()
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Grant(t.Context(), "job", client.Holder("a (noting a failed start)"), client.TTL(tt.ttl)); err != nil {
				t.Fatal(err)
			}
			var stderr printed
			k := &lock{limits: noteLimitsOf(t.Context())}
			k.Config = Config{
				Name: "job", Timeout: 2 * time.Second, ConflictCode: 9, Stderr: &stderr,
				Claim: Claim{Holder: "b", TTL: time.Hour, Slots: 1, Take: 1},
			}

			began := time.Now()
			_, err = k.acquire(t.Context(), c)
			took := time.Since(began).Truncate(time.Second)
			if exit.Code(err) != tt.code || took != tt.want || stderr.text.Len() > 0 {
				t.Errorf("%s: got %v after %s, and it said %q; want exit code %d after %s", tt.name, err, took, &stderr.text, tt.code, tt.want)
			}
		})
	}
}

func TestTheMarkFitsTheClustersLimit(t *testing.T) {
	if limit := httpapi.DefaultLimits().HolderBytes; maxHolderBytes != limit {
		t.Errorf("maxHolderBytes is %d, want %d", maxHolderBytes, limit)
	}
}
