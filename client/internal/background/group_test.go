package background

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCleanupOutlastsStopByTheGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New()
		began := time.Now()
		var routine, cleanup time.Duration
		g.Start(func() {
			<-g.Context().Done()
			routine = time.Since(began)
			g.Continue(func() {
				<-g.CleanupContext().Done()
				cleanup = time.Since(began)
			})
		})
		g.Stop()
		started := g.Start(func() { t.Error("a task has started after Stop") })
		g.Wait(time.Second)
		if started || routine != 0 || cleanup != time.Second {
			t.Errorf("started: %t; routine work ended after %s, and cleanup after %s", started, routine, cleanup)
		}
	})
}
