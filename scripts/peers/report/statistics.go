package report

import "slices"

// median needs at least one value.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	middle := len(sorted) / 2
	if len(sorted)%2 == 1 {
		return sorted[middle]
	}
	return (sorted[middle-1] + sorted[middle]) / 2
}

// ratios divides the figures of the same round, so that changes in the machine's speed cancel out.
// It leaves out a round whose divisor is zero, as the processor time of a very short turn can be.
func ratios(dividends, divisors []float64) []float64 {
	var quotients []float64
	for round, divisor := range divisors {
		if divisor != 0 {
			quotients = append(quotients, dividends[round]/divisor)
		}
	}
	return quotients
}

func sum(values []float64) (total float64) {
	for _, value := range values {
		total += value
	}
	return total
}
