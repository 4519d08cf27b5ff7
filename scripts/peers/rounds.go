package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"fencepost/client"
	"fencepost/scripts/peers/load"
	"fencepost/scripts/peers/report"
)

// A runner measures one turn of one contender.
type runner func(context.Context, load.Turn) (load.Result, error)

// A runnerSource returns a contender's runner, started and warmed up.
type runnerSource interface {
	runner(ctx context.Context, s scenario, contender string) (runner, error)
}

// A measurement is a scenario with its results.
type measurement struct {
	scenario
	runs []report.Run
}

// measureAll makes one run. It returns the results in the order of the plan: after a failure, those that were completed.
func measureAll(ctx context.Context, source runnerSource, plan []scenario) ([]report.Run, error) {
	var completed []report.Run
	for _, group := range groupByCallers(plan) {
		results, err := measureGroup(ctx, source, group)
		if err != nil {
			return completed, err
		}
		completed = append(completed, results...)
	}
	return completed, nil
}

// groupByCallers joins the neighbouring scenarios that differ only in their work.
func groupByCallers(plan []scenario) [][]scenario {
	var groups [][]scenario
	for i, s := range plan {
		if i == 0 || s.language != plan[i-1].language || s.callers != plan[i-1].callers {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], s)
	}
	return groups
}

// measureGroup goes through all scenarios in each round, so that a slow spell of the machine spoils few rounds of each.
func measureGroup(ctx context.Context, source runnerSource, group []scenario) ([]report.Run, error) {
	results := make([]report.Run, len(group))
	for i := range results {
		results[i] = report.Run{}
	}
	rounds := group[0].rounds
	for round := range rounds {
		for i, s := range group {
			fmt.Fprintf(os.Stderr, "%s, round %d of %d\n", s, round+1, rounds)
			if err := measureRound(ctx, source, s, round, results[i]); err != nil {
				return nil, fmt.Errorf("%s: %w", s, err)
			}
		}
	}
	return results, nil
}

// measureRound gives each contender a turn, and appends to its results. Each round begins with another contender.
func measureRound(ctx context.Context, source runnerSource, s scenario, round int, results report.Run) error {
	// All are started first, so that the turns follow each other closely.
	runners := map[string]runner{}
	for _, name := range s.contenders {
		run, err := source.runner(ctx, s, name)
		if err != nil {
			return fmt.Errorf("starting %s: %w", name, err)
		}
		runners[name] = run
	}
	for i := range s.contenders {
		name := s.contenders[(round+i)%len(s.contenders)]
		result, err := runners[name](ctx, s.turn)
		if isBaseline(name) && s.turn.Mirrored() && errors.Is(err, client.ErrNotFound) {
			fmt.Fprintf(os.Stderr, "leaving out the %s, which serves no mirrors\n", name)
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if result.Failures > 0 {
			fmt.Fprintf(os.Stderr, "%s: %d operations failed, the first with: %v\n", name, result.Failures, result.FirstFailure)
		}
		results[name] = append(results[name], result)
	}
	return nil
}

// addRun appends the results of measureAll to those of the earlier runs.
func addRun(measurements []measurement, plan []scenario, results []report.Run) []measurement {
	for i, result := range results {
		if i == len(measurements) {
			measurements = append(measurements, measurement{scenario: plan[i]})
		}
		measurements[i].runs = append(measurements[i].runs, result)
	}
	return measurements
}
