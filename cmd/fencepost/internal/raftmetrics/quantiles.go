package raftmetrics

import (
	"math"
	"time"
)

// period is how long samples are counted together. Quantiles cover the present period and the one before.
const period = 5 * time.Second

// Positive floats are in the same order as their bits. So a sample's bucket is its exponent and the
// first four bits of its fraction: 16 buckets for each power of two. A quantile is at most 6 % too low,
// and whole numbers up to 32 are exact.
const (
	droppedBits = 23 - 4
	least       = 1.0 / (1 << 12) // of milliseconds, that is a quarter of a microsecond
	buckets     = 32 * 16         // up to 2^20
)

// recentSamples counts the samples of the last five to ten seconds by their size.
type recentSamples struct {
	began            time.Time // the present period
	present, earlier [buckets]uint32
}

func bucketOf(sample float32) int {
	if sample <= least {
		return 0
	}
	aboveLeast := math.Float32bits(sample) - math.Float32bits(least)
	return min(int(aboveLeast>>droppedBits), buckets-1)
}

func lowerBound(bucket int) float64 {
	if bucket == 0 {
		return 0
	}
	bits := math.Float32bits(least) + uint32(bucket)<<droppedBits
	return float64(math.Float32frombits(bits))
}

func (r *recentSamples) add(sample float32) {
	r.forgetOld()
	r.present[bucketOf(sample)]++
}

// quantile is NaN if there are no recent samples, as in any Prometheus summary.
func (r *recentSamples) quantile(q float64) float64 {
	r.forgetOld()
	var total, seen uint64
	for i := range buckets {
		total += uint64(r.present[i]) + uint64(r.earlier[i])
	}
	for i := range buckets {
		seen += uint64(r.present[i]) + uint64(r.earlier[i])
		if seen > 0 && float64(seen) >= q*float64(total) {
			return lowerBound(i)
		}
	}
	return math.NaN()
}

func (r *recentSamples) forgetOld() {
	ended := time.Since(r.began) / period
	if ended == 0 {
		return
	}
	r.earlier = r.present
	if ended > 1 {
		clear(r.earlier[:])
	}
	clear(r.present[:])
	r.began = r.began.Add(ended * period)
}
