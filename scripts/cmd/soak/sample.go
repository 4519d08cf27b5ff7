package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fencepost/scripts/testkit/nodes"
)

// A sample is what the nodes' metrics say at one time. Counts are of all nodes, since their start.
type sample struct {
	at                              time.Time
	done, tooMany, failed, streamed float64   // answers with 200, 429 and 5xx; operations on streams
	mib                             []float64 // resident, of each node
}

// scrapeTries is how often a node is asked for its metrics: under load, it serves them last.
const scrapeTries = 20

func takeSample(ctx context.Context, c *nodes.Cluster) (sample, error) {
	s := sample{at: time.Now()}
	for _, n := range c.Nodes {
		metrics, err := n.Get(ctx, "/metrics")
		for try := 1; err != nil && try < scrapeTries; try++ {
			metrics, err = n.Get(ctx, "/metrics")
		}
		if err == nil {
			err = s.add(string(metrics))
		}
		if err != nil {
			return s, fmt.Errorf("metrics of %s: %w", n.Name, err)
		}
	}
	return s, nil
}

// add takes the metrics of one more node.
func (s *sample) add(metrics string) error {
	resident := 0.0
	for line := range strings.Lines(metrics) {
		series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		value, _ := strconv.ParseFloat(text, 64)
		switch {
		case series == "process_resident_memory_bytes":
			resident = value
		case series == "fencepost_stream_operations_total":
			s.streamed += value
		case !strings.HasPrefix(series, "fencepost_http_request_seconds_count{"):
		case strings.Contains(series, `code="200"`):
			s.done += value
		case strings.Contains(series, `code="429"`):
			s.tooMany += value
		case strings.Contains(series, `code="5`):
			s.failed += value
		}
	}
	if s.mib = append(s.mib, resident/(1<<20)); resident == 0 {
		return errors.New("process_resident_memory_bytes is missing")
	}
	return nil
}

// maxGrowth is by how much a node's median memory in the last quarter may exceed that in the third.
// Medians, because garbage collection and snapshots make it go up and down.
const maxGrowth = 1.1

func judge(all []sample, last sample, lost int64) error {
	var errs []error
	if last.tooMany > 0 {
		errs = append(errs, fmt.Errorf("%.0f requests were refused with 429", last.tooMany))
	}
	if lost > 0 {
		errs = append(errs, fmt.Errorf("%d leases were lost", lost))
	}
	if last.streamed == 0 {
		errs = append(errs, errors.New("no operation went over a stream"))
	}
	quarter := len(all) / 4
	for node := range last.mib {
		if third, fourth := medianMiB(all[2*quarter:3*quarter], node), medianMiB(all[3*quarter:], node); fourth > maxGrowth*third {
			errs = append(errs, fmt.Errorf("the memory of n%d grew in the second half, from %.0f to %.0f MiB", node+1, third, fourth))
		}
	}
	return errors.Join(errs...)
}

func medianMiB(all []sample, node int) float64 {
	var mib []float64
	for _, s := range all {
		mib = append(mib, s.mib[node])
	}
	slices.Sort(mib)
	return mib[len(mib)/2]
}
