package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"fencepost/client"
	"fencepost/scripts/peers/load"
)

// fakeSource records the order of the turns.
type fakeSource struct {
	turns  []string
	broken string // the contender whose turns fail
	err    error  // what they fail with
}

var errBroken = errors.New("broken")

func (s *fakeSource) runner(_ context.Context, _ scenario, contender string) (runner, error) {
	return func(context.Context, load.Turn) (load.Result, error) {
		if contender == s.broken {
			return load.Result{}, s.err
		}
		s.turns = append(s.turns, contender)
		return load.Result{PerSecond: 100}, nil
	}, nil
}

func planFor(t *testing.T, args ...string) (options, []scenario) {
	t.Helper()
	o, err := parseOptions(args)
	if err != nil {
		t.Fatal(err)
	}
	plan, err := chooseScenarios(o)
	if err != nil {
		t.Fatal(err)
	}
	return o, plan
}

func TestEachRoundBeginsWithAnotherContender(t *testing.T) {
	_, plan := planFor(t, "-rows", "Go, 1 client: write", "-without", "etcd|TLS|HTTP", "-baseline", "old", "-rounds", "2")
	source := new(fakeSource)

	_, err := measureAll(t.Context(), source, plan)

	want := []string{ours, zooKeeper, baseline, zooKeeper, baseline, ours}
	if err != nil || !slices.Equal(source.turns, want) {
		t.Errorf("got %q, %v, want %q", source.turns, err, want)
	}
}

func TestRunThatStopsEarlyAddsToTheRowsThatItCompleted(t *testing.T) {
	_, plan := planFor(t, "-rows", "Python|Java")
	whole, _ := measureAll(t.Context(), new(fakeSource), plan)
	part, _ := measureAll(t.Context(), &fakeSource{broken: curator, err: errBroken}, plan)

	var got []int
	for _, m := range addRun(addRun(nil, plan, whole), plan, part) {
		got = append(got, len(m.runs))
	}

	if want := []int{2, 2, 1, 1}; !slices.Equal(got, want) {
		t.Errorf("got rows with %v runs, want %v", got, want)
	}
}

func TestFailureKeepsTheCompletedRows(t *testing.T) {
	_, plan := planFor(t, "-rows", "Python|Java")

	completed, err := measureAll(t.Context(), &fakeSource{broken: curator, err: errBroken}, plan)

	if !errors.Is(err, errBroken) || len(completed) != 2 {
		t.Errorf("got %d rows and %v, want Python's two and %v", len(completed), err, errBroken)
	}
}

func TestOnlyABaselineWithoutMirrorsIsLeftOut(t *testing.T) {
	for _, test := range []struct {
		rows, broken string
		err, want    error
	}{
		{"mirrors", baseline, client.ErrNotFound, nil},
		{"mirrors", baseline, errBroken, errBroken},
		{"mirrors", ours, client.ErrNotFound, client.ErrNotFound},
		{"1 client: read", baseline, client.ErrNotFound, client.ErrNotFound},
	} {
		_, plan := planFor(t, "-rows", test.rows, "-baseline", "old")

		results, err := measureAll(t.Context(), &fakeSource{broken: test.broken, err: test.err}, plan)

		if !errors.Is(err, test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
		if err == nil && (len(results[0][baseline]) > 0 || len(results[0][ours]) == 0) {
			t.Errorf("%+v: got %v, want results for all but the baseline", test, results[0])
		}
	}
}

func TestEveryMeasurementIsInATable(t *testing.T) {
	o, plan := planFor(t, "-baseline", "old")
	results, err := measureAll(t.Context(), new(fakeSource), plan)
	if err != nil {
		t.Fatal(err)
	}

	for _, m := range addRun(nil, plan, results) {
		text := markdown(o, nil, []measurement{m}, true)
		for _, heading := range m.contenders {
			if !strings.Contains(text, "| "+heading+" |") {
				t.Errorf("%s: no column for %s in:\n%s", m, heading, text)
			}
		}
	}
}

func TestBadOptionsAreRefusedBeforeAnythingStarts(t *testing.T) {
	for args, want := range map[string]string{
		"-runs 0": "-runs", "-rounds -1": "-rounds", "-turn 0": "-turn", "-warm-up -1s": "-warm-up", "-rows Cobol": "matches no row", "stray": "stray",
	} {
		err := run(t.Context(), strings.Fields(args))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", args, err, want)
		}
	}
}
