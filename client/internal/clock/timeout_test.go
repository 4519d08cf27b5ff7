package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyALateProcessGetsAGraceAndOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		punctual, late := NewTimer(2*time.Second), NewTimer(2*time.Second)
		<-punctual.C
		if punctual.ExtendIfLate() {
			t.Error("a timer that was noticed in time is extended")
		}
		time.Sleep(time.Minute)
		<-late.C
		noticed := time.Now()
		if !late.ExtendIfLate() {
			t.Fatal("a timer that was noticed late is not extended")
		}
		<-late.C
		if got := time.Since(noticed); got != 500*time.Millisecond {
			t.Errorf("the grace is %s, want 500ms", got)
		}
		time.Sleep(time.Minute)
		if late.ExtendIfLate() {
			t.Error("it is extended twice")
		}
	})
}
