package load

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fakeMirrorer is its own client and lock. A write takes 1 ms. Its addresses say how often a mirror looks at the value.
type fakeMirrorer struct {
	fakeService
	addresses []string
	value     atomic.Pointer[[]byte]
}

func (s *fakeMirrorer) Addresses() []string                             { return s.addresses }
func (s *fakeMirrorer) Connect(context.Context, string) (Client, error) { return s, nil }
func (s *fakeMirrorer) Acquire(context.Context, string) (Lock, error)   { return s, nil }

func (s *fakeMirrorer) Write(_ context.Context, _ string, value []byte) error {
	time.Sleep(time.Millisecond)
	s.value.Store(&value)
	return nil
}

func (s *fakeMirrorer) Mirror(ctx context.Context, address, _, _ string, onValue func([]byte)) error {
	interval, err := time.ParseDuration(address)
	for err == nil {
		onValue(*s.value.Load())
		err = await(ctx, time.After(interval))
	}
	return err
}

func mirrorInFakeTime(t *testing.T, work Work, intervals ...string) (result Result, err error) {
	t.Helper()
	if _, err := processorTime(1); err != nil {
		t.Skip("needs Linux:", err)
	}
	synctest.Test(t, func(t *testing.T) {
		result, err = Run(t.Context(), &fakeMirrorer{addresses: intervals}, Turn{Work: work, Clients: 4, Duration: time.Second})
	})
	return result, err
}

func TestDeliveryLastsUntilTheSlowestMirrorHasTheValue(t *testing.T) {
	got, err := mirrorInFakeTime(t, Delivery, "2ms", "50ms")

	if err != nil || got.Median != 50*time.Millisecond {
		t.Errorf("got a median of %v, %v, want 50ms", got.Median, err)
	}
}

func TestWriterAtFullSpeedWaitsForTheMirrorsOnlyAtTheEnd(t *testing.T) {
	got, err := mirrorInFakeTime(t, MirroredWrite, "2s")
	if err != nil {
		t.Fatal(err)
	}

	wantRate(t, got, 500, 0.01)
}

func TestMirrorThatLacksAValueFailsTheTurn(t *testing.T) {
	_, err := mirrorInFakeTime(t, MirroredWrite, "1s", "24h")

	if want := "2 mirrors lack the last value"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
