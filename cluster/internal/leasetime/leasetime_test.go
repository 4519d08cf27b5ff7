package leasetime

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"fencepost/fsm"
)

// totals lists the count and the sum of the waits, the expired leases and the released ones.
func totals(t *testing.T, m *Meter) string {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, family := range families {
		for _, metric := range family.Metric {
			name := "waited"
			if len(metric.Label) > 0 {
				name = metric.Label[0].GetValue()
			}
			all = append(all, fmt.Sprintf("%s %d in %gs", name, metric.Histogram.GetSampleCount(), metric.Histogram.GetSampleSum()))
		}
	}
	return strings.Join(all, ", ")
}

func TestWhatANodeCounts(t *testing.T) {
	entries := []struct {
		clockMS uint64
		event   fsm.Event
	}{
		1: {1000, fsm.Event{Kind: fsm.EventGranted, Token: 1}},
		2: {2000, fsm.Event{Kind: fsm.EventQueued, Ticket: 2}},
		3: {3000, fsm.Event{Kind: fsm.EventRenewed, Token: 1, PreviousToken: 1}},
		4: {5000, fsm.Event{Kind: fsm.EventReleased, PreviousToken: 1}},
		5: {5500, fsm.Event{Kind: fsm.EventGranted, Token: 5, Ticket: 2, PreviousToken: 1}},
		6: {15500, fsm.Event{Kind: fsm.EventExpired, PreviousToken: 5}},
	}
	for _, tt := range []struct {
		node                  string
		leadsFrom, snapshotAt int
		want                  string
	}{
		{"leader", 1, 0, "expired 1 in 10s, released 1 in 4s, waited 2 in 3.5s"},
		{"follower", 7, 0, "expired 0 in 0s, released 0 in 0s, waited 0 in 0s"},
		{"new leader", 3, 0, "expired 1 in 10s, released 1 in 4s, waited 1 in 3.5s"},
		{"new leader after a snapshot", 3, 2, "expired 1 in 10s, released 0 in 0s, waited 0 in 0s"},
	} {
		m := New()
		for i := 1; i < len(entries); i++ {
			if i == tt.snapshotAt {
				m.Forget()
				continue
			}
			m.Record(uint64(i), entries[i].clockMS, []fsm.Event{entries[i].event}, i >= tt.leadsFrom)
		}
		if got := totals(t, m); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.node, got, tt.want)
		}
	}
}

func TestATimelineStaysSmallAndPrecise(t *testing.T) {
	const entries = 50_000
	for name, clockAt := range map[string]func(index uint64) uint64{
		"several in a millisecond": func(i uint64) uint64 { return i / 3 },
		"one an hour":              func(i uint64) uint64 { return i * 3_600_000 },
		"bursts":                   func(i uint64) uint64 { return i/1000*86_400_000 + i%1000 },
		"ever faster":              func(i uint64) uint64 { return 1<<53 - uint64(math.Exp2(53*(1-float64(i)/entries))) },
	} {
		var line timeline
		for i := range uint64(entries) {
			line.add(i, clockAt(i))
			if len(line) >= maxMarks {
				t.Fatalf("%s: got %d marks, want fewer than %d", name, len(line), maxMarks)
			}
		}
		now := clockAt(entries - 1)
		for i := range uint64(entries) {
			got, known := line.at(i)
			if want := clockAt(i); !known || got > want || want-got > (now-want)/precision {
				t.Fatalf("%s: entry %d: got %d, want %d, within 2%% of its age at %d", name, i, got, want, now)
			}
		}
	}
}

func BenchmarkGrantAndRelease(b *testing.B) {
	m := New()
	for index := uint64(1); b.Loop(); index += 2 {
		m.Record(index, index, []fsm.Event{{Kind: fsm.EventGranted, Token: index}}, true)
		m.Record(index+1, index+1, []fsm.Event{{Kind: fsm.EventReleased, PreviousToken: index}}, true)
	}
}
