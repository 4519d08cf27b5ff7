package testtools

import (
	"os"
	"slices"
	"strconv"
)

// Sample returns the one choice that SAMPLE_SEED selects, or all of them if there is no seed.
func Sample[T any](choices []T) []T {
	seed, err := strconv.ParseUint(os.Getenv("SAMPLE_SEED"), 10, 64)
	if err != nil {
		return slices.Clone(choices)
	}
	return []T{choices[seed%uint64(len(choices))]}
}
