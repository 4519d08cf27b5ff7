package systems

import (
	"context"
	"testing"

	"fencepost/scripts/peers/load"
)

type addressRecorder struct {
	load.Service
	address string
}

func (r *addressRecorder) Connect(_ context.Context, address string) (load.Client, error) {
	r.address = address
	return new(lightClient), nil
}

func TestAtFollowerNeverConnectsToTheLeader(t *testing.T) {
	recorder := new(addressRecorder)
	service := AtFollower{Service: recorder, Addresses: []string{"a", "b", "c"}}

	for leader, want := range map[string]string{"a": "b", "b": "c", "c": "a"} {
		if _, err := service.Connect(t.Context(), leader); err != nil || recorder.address != want {
			t.Errorf("leader %s: got %q, %v, want %q", leader, recorder.address, err, want)
		}
	}
	if _, err := service.Connect(t.Context(), "d"); err == nil {
		t.Error("an unknown leader: got no error")
	}
}
