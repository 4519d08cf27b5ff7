package raftmetrics

import (
	"math"
	"time"
)

// This file estimates quantiles of recent samples from a histogram with fixed buckets.

// Samples are counted in periods of this length. Quantiles cover the current period and the previous one.
const period = 5 * time.Second

// A sample's bucket is computed from the bits of its float32, because positive floats sort in the same order as their
// bits. The bucket consists of the exponent and the first four bits of the fraction, which gives 16 buckets for each
// power of two. A quantile is therefore at most 6 % too low, and whole numbers up to 32 are exact.
const (
	droppedBits = 23 - 4          // the bits of the 23-bit fraction that are ignored
	least       = 1.0 / (1 << 12) // the lower end of the buckets' range, 2^-12; for a time in ms, a quarter of a microsecond
	buckets     = 32 * 16         // 32 powers of two with 16 buckets each, from 2^-12 to 2^20
)

// recentSamples is a histogram of the samples of the last five to ten seconds.
type recentSamples struct {
	began            time.Time       // when the current period began
	present, earlier [buckets]uint32 // the counts of the current and the previous period
}

// bucketOf returns the index of a sample's bucket. Samples outside the range go into the first or last bucket.
func bucketOf(sample float32) int {
	if sample <= least {
		return 0
	}
	// Subtracting the bits makes least the origin. The shift then leaves the exponent and four bits of the fraction.
	aboveLeast := math.Float32bits(sample) - math.Float32bits(least)
	return min(int(aboveLeast>>droppedBits), buckets-1)
}

// lowerBound returns the smallest value in a bucket. It is the inverse of bucketOf.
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

// quantile estimates the q-quantile, such as the median for 0.5. If there are no recent samples, it returns NaN, like
// any Prometheus summary.
func (r *recentSamples) quantile(q float64) float64 {
	r.forgetOld()
	var total, seen uint64
	for i := range buckets {
		total += uint64(r.present[i]) + uint64(r.earlier[i])
	}
	for i := range buckets {
		seen += uint64(r.present[i]) + uint64(r.earlier[i])
		// The quantile lies in the first bucket at which the running count reaches the fraction q of all samples.
		if seen > 0 && float64(seen) >= q*float64(total) {
			return lowerBound(i)
		}
	}
	return math.NaN()
}

// forgetOld starts a new period if the present one is over, and drops the counts that are then too old.
func (r *recentSamples) forgetOld() {
	ended := time.Since(r.began) / period // a count, despite its type: how many periods have ended
	if ended == 0 {
		return
	}
	r.earlier = r.present
	if ended > 1 { // the period just before the new one had no samples
		clear(r.earlier[:])
	}
	clear(r.present[:])
	r.began = r.began.Add(ended * period)
}
