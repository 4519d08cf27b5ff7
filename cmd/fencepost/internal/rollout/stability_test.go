package rollout

import (
	"testing"
	"time"
)

func TestARestartBeginsTheWaitAgain(t *testing.T) {
	s := stability{quietPeriod: 20 * time.Second}
	pods := answers("UUU--", 3)
	for _, step := range []struct {
		second int64
		boot   string
		stable bool
	}{{0, "old", false}, {15, "", false}, {18, "new", false}, {37, "new", false}, {38, "new", true}} {
		pods[1].Boot = step.boot
		if err := s.observe(pods, time.Unix(step.second, 0)); (err == nil) != step.stable {
			t.Errorf("%+v: got %v", step, err)
		}
	}
}
