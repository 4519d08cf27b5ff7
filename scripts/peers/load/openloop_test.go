package load

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fakeNetwork sends each write twice, and loses nothing.
type fakeNetwork struct {
	fakeService
	writes atomic.Int64
}

func (n *fakeNetwork) SetLoss(float64) {}

func (n *fakeNetwork) Traffic(string) Traffic {
	packets := 2 * n.writes.Load()
	return Traffic{Packets: packets, FollowerBytes: packets * largeValueBytes}
}

func runOpenLoop(t *testing.T, latency time.Duration, loss float64, answer error) (result Result, writes int, err error) {
	network := new(fakeNetwork)
	network.write = func() error {
		network.writes.Add(1)
		time.Sleep(latency)
		return answer
	}
	turn := Turn{Work: LargeWrite, Callers: 1, Clients: 1, Arrivals: 400, RoundTrip: 100 * time.Millisecond, Loss: loss, Duration: 25 * time.Second}
	synctest.Test(t, func(t *testing.T) { result, err = Run(t.Context(), network, turn) })
	return result, int(network.writes.Load()), err
}

// The tolerance is ten standard deviations.
func TestOpenLoopDoesNotWaitForEarlierWrites(t *testing.T) {
	got, _, err := runOpenLoop(t, 150*time.Millisecond, 0, nil)

	wantRate(t, got, 400, 0.1)
	if err != nil || got.RoundTrips != 1.5 || got.Amplification != 2 || got.Failures != 0 {
		t.Errorf("got %+v, %v, want 1.5 round trips, twice the bytes, and no failure", got, err)
	}
}

func TestFailedWritesAreCountedAndNotFast(t *testing.T) {
	refused := errors.New("refused")

	got, writes, err := runOpenLoop(t, 0, 0, refused)

	if err != nil || got.Failures != writes || got.Median != arrivalTimeout || !errors.Is(got.FirstFailure, refused) {
		t.Errorf("got %+v, %v, want %d failures of %v each", got, err, writes, arrivalTimeout)
	}
}

func TestMissingDelayOrLossFailsTheTurn(t *testing.T) {
	for latency, want := range map[time.Duration]string{time.Millisecond: "not 100ms apart", time.Second: "no packet was lost"} {
		if _, _, err := runOpenLoop(t, latency, 0.01, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
