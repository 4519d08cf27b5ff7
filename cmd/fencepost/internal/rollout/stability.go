package rollout

import (
	"errors"
	"slices"
	"time"

	"fencepost/cmd/fencepost/internal/survey"
)

// stability detects an earlier rollout that is still in progress. A new rollout must wait for that, or each could stop
// a pod at the same time. A single check could miss the earlier rollout, because all nodes are up between two of its
// restarts. So stability watches the pods for a while.
type stability struct {
	quietPeriod time.Duration // how long no node may stop or start
	boots       []string      // each pod's boot ID, which changes at every start; "" if the pod doesn't answer
	since       time.Time     // when boots last changed
}

// observe records the pods' latest answers. It returns nil if no node has stopped or started for s.quietPeriod, and
// otherwise an error.
func (s *stability) observe(pods []survey.Answer, now time.Time) error {
	var boots []string
	for _, pod := range pods {
		boots = append(boots, pod.Boot)
	}
	if !slices.Equal(boots, s.boots) {
		s.boots = boots
		s.since = now
	}
	if now.Sub(s.since) < s.quietPeriod {
		return errors.New("nodes are restarting. Wait until the earlier rollout has ended")
	}
	return nil
}
