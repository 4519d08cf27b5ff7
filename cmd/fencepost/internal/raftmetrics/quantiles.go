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
	droppedBits  = 23 - 4          // the bits of the 23-bit fraction that are ignored
	lowestSample = 1.0 / (1 << 12) // the lower end of the buckets' range, 2^-12; for a time in ms, a quarter of a microsecond
	buckets      = 32 * 16         // 32 powers of two with 16 buckets each, from 2^-12 to 2^20
)

// recentSamples is a histogram of the samples of the last five to ten seconds.
type recentSamples struct {
	began             time.Time // when the current period began
	current, previous [buckets]uint32
}

// bucketOf returns the index of a sample's bucket. Samples outside the range go into the first or last bucket.
func bucketOf(sample float32) int {
	if sample <= lowestSample {
		return 0
	}
	// Subtracting the bits makes lowestSample the origin. The shift then leaves the exponent and four bits of the
	// fraction.
	aboveLowest := math.Float32bits(sample) - math.Float32bits(lowestSample)
	return min(int(aboveLowest>>droppedBits), buckets-1)
}

// lowerBound returns the smallest value in a bucket. It is the inverse of bucketOf.
func lowerBound(bucket int) float64 {
	if bucket == 0 {
		return 0
	}
	bits := math.Float32bits(lowestSample) + uint32(bucket)<<droppedBits
	return float64(math.Float32frombits(bits))
}

func (r *recentSamples) add(sample float32) {
	r.forgetOld()
	r.current[bucketOf(sample)]++
}

// quantile estimates the q-quantile, such as the median for 0.5. If there are no recent samples, it returns NaN, like
// any Prometheus summary.
func (r *recentSamples) quantile(q float64) float64 {
	r.forgetOld()
	var total, seen uint64
	for i := range buckets {
		total += uint64(r.current[i]) + uint64(r.previous[i])
	}
	for i := range buckets {
		seen += uint64(r.current[i]) + uint64(r.previous[i])
		// The quantile lies in the first bucket at which the running count reaches the fraction q of all samples.
		if seen > 0 && float64(seen) >= q*float64(total) {
			return lowerBound(i)
		}
	}
	return math.NaN()
}

// forgetOld starts a new period if the present one is over, and drops the counts that are then too old.
func (r *recentSamples) forgetOld() {
	endedPeriods := time.Since(r.began) / period // a count, despite its type
	if endedPeriods == 0 {
		return
	}
	r.previous = r.current
	if endedPeriods > 1 { // the period just before the new one had no samples
		clear(r.previous[:])
	}
	clear(r.current[:])
	r.began = r.began.Add(endedPeriods * period)
}
