package main

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
)

func TestConsecutiveSeedsRunEachTestOnce(t *testing.T) {
	var names []string
	for i := range 200 {
		names = append(names, fmt.Sprint("Test", i))
	}
	for _, parts := range []uint64{4, 8} {
		share := len(names) / int(parts)
		runs := map[string]int{}
		for seed := uint64(8); seed < 8+parts; seed++ {
			skipped := regexp.MustCompile(skipPattern(seed, parts, names))
			chosen := slices.DeleteFunc(slices.Clone(names), skipped.MatchString)
			if len(chosen) < share/2 || len(chosen) > share*3/2 {
				t.Errorf("seed %d runs %d of %d tests, want about %d", seed, len(chosen), len(names), share)
			}
			for _, name := range chosen {
				runs[name]++
			}
		}
		for _, name := range names {
			if runs[name] != 1 {
				t.Errorf("with %d parts, %s runs %d times", parts, name, runs[name])
			}
		}
		if skipPattern(8, parts, names) == skipPattern(8+parts, parts, names) {
			t.Errorf("the next %d seeds choose the same parts", parts)
		}
	}
}

func TestOnlyTestsAreListed(t *testing.T) {
	got, err := testNames(".")
	want := []string{"TestConsecutiveSeedsRunEachTestOnce", "TestOnlyTestsAreListed"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
