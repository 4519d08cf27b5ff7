package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

func TestSlowAppendsEndAPipelineOnlyIfTheyHaveWaitedForNoOther(t *testing.T) {
	for _, overlapped := range []bool{true, false} {
		bubble.Test(t, func(t *testing.T) {
			leader := leaderOf(t, &distantNode{roundTrip: 100 * time.Millisecond, address: orderingAnnouncement})
			target := pipelineTarget{leader, "f", "f:1"}
			for i := range uint64(3) {
				target.Acknowledged(entryAfter(8+i), &raft.AppendEntriesResponse{Term: 1, Success: true}, 400*time.Millisecond, overlapped)
			}
			if goesOn := target.Gap() > 0; goesOn != overlapped {
				t.Errorf("overlapped: %v; the pipeline goes on: %v", overlapped, goesOn)
			}
		})
	}
}
