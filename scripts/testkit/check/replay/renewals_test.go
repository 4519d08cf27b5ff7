package replay

import (
	"testing"

	"fencepost/fsm/fsmpb"
)

// A batch may name a reason from when it came, but none that only follows the present one.
func TestAReasonMayBeOlderThanTheAnswer(t *testing.T) {
	for _, tt := range []struct {
		told      string
		now, want fsmpb.Reason
	}{
		{"wrong_lease", fsmpb.Reason_REASON_SUPERSEDED, fsmpb.Reason_REASON_WRONG_LEASE},
		{"superseded", fsmpb.Reason_REASON_SUPERSEDED, fsmpb.Reason_REASON_SUPERSEDED},
		{"superseded", fsmpb.Reason_REASON_ENDED, fsmpb.Reason_REASON_SUPERSEDED},
		{"ended", fsmpb.Reason_REASON_SUPERSEDED, fsmpb.Reason_REASON_ENDED},
		{"restored", fsmpb.Reason_REASON_SUPERSEDED, fsmpb.Reason_REASON_SUPERSEDED},
	} {
		o := &fsmpb.Outcome{Reason: tt.now}
		if asItWas(o, tt.told); o.Reason != tt.want {
			t.Errorf("told %s, now %s: got %s, want %s", tt.told, tt.now, o.Reason, tt.want)
		}
	}
}
