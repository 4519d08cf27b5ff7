package partition

import (
	"testing"
	"time"
)

// One worker starts alone, the others join at once, and all stop at once.
func TestTenThousandPartitionsStayWithinTheDefaultLimits(t *testing.T) {
	if testing.Short() {
		t.Skip("10,000 partitions take long")
	}
	inWorld(t, func(t *testing.T, w *world) {
		const count = 10_000
		workers := []*testWorker{w.start(count, idle)}
		w.wantEven(time.Second, count, workers...)
		for range 99 {
			workers = append(workers, w.start(count, idle))
		}
		w.wantEven(2*time.Second, count, workers...)
		for _, k := range workers {
			k.cancel()
		}
		for _, k := range workers {
			if err := k.stop(); err != nil || k.log.String() != "" {
				t.Fatalf("Run returned %v, and logged %s", err, &k.log)
			}
		}
		w.wantNothingHeld()
		started, overlaps := w.owners.counts()
		t.Logf("%d calls, %d requests, at most %d at once", started, w.requests.Load(), w.mostOpen.Load())
		if overlaps > 0 || w.throttled.Load() > 0 || w.mostOpen.Load() > 2*groupRequests || w.requests.Load() > 5*count {
			t.Errorf("%d overlaps and %d answers of 429, or too many requests", overlaps, w.throttled.Load())
		}
	})
}
