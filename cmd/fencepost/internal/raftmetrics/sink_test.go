package raftmetrics

import (
	"math"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-metrics"
	library "github.com/hashicorp/go-metrics/prometheus"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"pgregory.net/rapid"
)

func scrape(registry *prometheus.Registry) string {
	answer := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(answer, httptest.NewRequest("GET", "/metrics", nil))
	return answer.Body.String()
}

// Dashboards were built on the output of the library's sink.
func TestServesWhatTheLibrarysSinkDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		measure := func(sink metrics.MetricSink) {
			sink.SetGauge([]string{"raft", "peers"}, 5)
			sink.SetGauge([]string{"raft", "peers"}, 3)
			sink.IncrCounter([]string{"raft", "a.b-c/d"}, 1)
			sink.IncrCounter([]string{"raft", "a.b-c/d"}, 2)
			for _, peer := range []string{"n1", `"n2"`} {
				labels := []metrics.Label{{Name: "peer_id", Value: peer}}
				sink.IncrCounterWithLabels([]string{"raft", "logs"}, 7, labels)
				sink.SetGaugeWithLabels([]string{"raft", "lag"}, 1.5, labels)
				for _, sample := range []float32{0, 0.5, 3, 3, 32} {
					sink.AddSampleWithLabels([]string{"raft", "rpc"}, sample, labels)
				}
			}
			sink.AddSample([]string{"raft", "commitTime"}, 2)
		}
		theirs := prometheus.NewRegistry()
		librarySink, err := library.NewPrometheusSinkFrom(library.PrometheusOpts{Registerer: theirs})
		if err != nil {
			t.Fatal(err)
		}
		measure(librarySink)
		ours := prometheus.NewRegistry()
		sink := New("")
		ours.MustRegister(sink)
		measure(sink)

		for _, line := range []string{`raft_commitTime{quantile="0.5"} 2`, `raft_commitTime{quantile="0.5"} NaN`} {
			got, want := scrape(ours), scrape(theirs)
			if got != want || !strings.Contains(got, line) {
				t.Errorf("got\n%s\nwant, with %s:\n%s", got, line, want)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestQuantilesAreCloseToTheSamples(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		samples := rapid.SliceOfN(rapid.Float32Range(0.001, 1e6), 1, 300).Draw(t, "samples")
		slices.Sort(samples)
		rapid.SyncTest(t, func(t *rapid.T) {
			recent := recentSamples{began: time.Now()}
			for _, sample := range samples {
				recent.add(sample)
			}
			for _, q := range []float64{0.5, 0.9, 0.99} {
				rank := int(math.Ceil(q * float64(len(samples))))
				want := float64(samples[rank-1])
				if got := recent.quantile(q); got > want || got < 0.94*want {
					t.Fatalf("quantile %v is %v, want up to 6 %% less than %v", q, got, want)
				}
			}
		})
	})
}

func TestOddSamplesAreCounted(t *testing.T) {
	for _, sample := range []float64{-1, 0, math.MaxFloat32, math.Inf(1), math.Inf(-1), math.NaN()} {
		if bucket := bucketOf(float32(sample)); bucket != 0 && bucket != buckets-1 {
			t.Errorf("%v is in bucket %d, want the first or the last", sample, bucket)
		}
	}
}

func TestQuantilesCoverFiveToTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recent := recentSamples{began: time.Now()}
		recent.add(8)
		time.Sleep(9 * time.Second)
		recent.add(1)
		if got := recent.quantile(0.99); got != 8 {
			t.Errorf("after 9 s: %v, want the first sample", got)
		}
		time.Sleep(time.Second)
		if got := recent.quantile(0.99); got != 1 {
			t.Errorf("after 10 s: %v, want the second sample", got)
		}
		time.Sleep(5 * time.Second)
		if got := recent.quantile(0.99); !math.IsNaN(got) {
			t.Errorf("after 15 s: %v, want NaN", got)
		}
	})
}

func TestConcurrentSamplesAreAllCounted(t *testing.T) {
	registry := prometheus.NewRegistry()
	sink := New("fencepost_")
	registry.MustRegister(sink)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 1000 {
				sink.AddSample([]string{"raft", "x"}, 1)
			}
			scrape(registry)
		})
	}
	wg.Wait()
	if got := scrape(registry); !strings.Contains(got, "fencepost_raft_x_count 8000\n") {
		t.Errorf("got\n%s\nwant a count of 8000", got)
	}
}

func TestASampleAllocatesNothing(t *testing.T) {
	sink := New("fencepost_")
	key := []string{"raft", "replication", "appendEntries", "rpc"}
	labels := []metrics.Label{{Name: "peer_id", Value: strings.Repeat("f", 36)}}
	if n := testing.AllocsPerRun(100, func() { sink.AddSampleWithLabels(key, 1, labels) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
