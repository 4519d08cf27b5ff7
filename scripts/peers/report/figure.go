package report

import (
	"math"
	"strconv"
	"time"

	"fencepost/scripts/peers/load"
)

// A Figure picks one number from the result of a turn.
type Figure func(load.Result) float64

// PerSecond is the throughput.
func PerSecond(r load.Result) float64 { return r.PerSecond }

// MedianMillis is the median latency.
func MedianMillis(r load.Result) float64 { return in(time.Millisecond, r.Median) }

// P99Millis is the 99th percentile of the latency.
func P99Millis(r load.Result) float64 { return in(time.Millisecond, r.P99) }

// ServerMicros is the servers' processor time for one operation.
func ServerMicros(r load.Result) float64 { return in(time.Microsecond, r.ServerCPU) }

// ServerPercent is the servers' processor time, in percent of a core.
func ServerPercent(r load.Result) float64 { return 100 * r.ServerCores }

// ClientMicros is the clients' processor time for one operation.
func ClientMicros(r load.Result) float64 { return in(time.Microsecond, r.ClientCPU) }

// RoundTrips is the median latency, in round trips between the nodes.
func RoundTrips(r load.Result) float64 { return r.RoundTrips }

// Amplification is the bytes that a follower receives for each byte written.
func Amplification(r load.Result) float64 { return r.Amplification }

// LossPercent is the share of the packets between the nodes that were lost.
func LossPercent(r load.Result) float64 { return 100 * r.Loss }

// Failures is the number of operations that failed.
func Failures(r load.Result) float64 { return float64(r.Failures) }

func in(unit, d time.Duration) float64 { return float64(d) / float64(unit) }

func (f Figure) ofEach(rounds []load.Result) []float64 {
	values := make([]float64, len(rounds))
	for i, result := range rounds {
		values[i] = f(result)
	}
	return values
}

// formatFigure rounds to three significant digits and at most two decimals, and separates thousands.
func formatFigure(value float64) string {
	switch {
	case value < 9.995:
		return strconv.FormatFloat(value, 'f', 2, 64)
	case value < 99.95:
		return strconv.FormatFloat(value, 'f', 1, 64)
	}
	unit := math.Pow10(max(0, int(math.Log10(value))-2))
	text := strconv.FormatFloat(math.Round(value/unit)*unit, 'f', 0, 64)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
