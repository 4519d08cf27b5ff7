package main

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
)

func TestAPairOfSeedsRunsEachTestOnce(t *testing.T) {
	var names []string
	for i := range 200 {
		names = append(names, fmt.Sprint("Test", i))
	}
	even := regexp.MustCompile(skipPattern(6, names))
	odd := regexp.MustCompile(skipPattern(7, names))
	skipped := 0
	for _, name := range names {
		if even.MatchString(name) == odd.MatchString(name) {
			t.Errorf("both seeds run %s, or neither does", name)
		}
		if even.MatchString(name) {
			skipped++
		}
	}
	if skipped < 70 || skipped > 130 {
		t.Errorf("%d of %d tests are skipped, want about half", skipped, len(names))
	}
	if skipPattern(8, names) == even.String() {
		t.Error("another pair of seeds chooses the same halves")
	}
}

func TestOnlyTestsAreListed(t *testing.T) {
	got, err := testNames(".")
	want := []string{"TestAPairOfSeedsRunsEachTestOnce", "TestOnlyTestsAreListed"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
