package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/rollout"
)

// newChartHookCommand is for deploy/chart alone.
func newChartHookCommand(env *environment) *cobra.Command {
	plan := rollout.Plan{Replicas: 1}
	var awaitCluster bool
	c := &cobra.Command{
		Use: "chart-hook", Short: "Check that a rollout of the Helm chart is safe", Args: arguments(0), Hidden: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if plan.Replicas > len(env.endpoints) {
				return exit.UsageError(errors.New("--endpoints must name every pod that --replicas counts"))
			}
			plan.Pods = env.endpoints
			plan.TLS = env.tls
			plan.Timeout = env.timeout
			revision := os.Getenv("CHART_REVISION")
			plan.Applied = revision != "" && revision == os.Getenv("CHART_APPLIED_REVISION")
			if awaitCluster {
				return plan.AwaitCluster(cmd.Context())
			}
			env.warnOfInvisible(plan.AuthFile)
			if err := plan.Check(cmd.Context()); err != nil {
				return fmt.Errorf("this change is refused: %w. See 'If a change is refused' in docs/operations/kubernetes.md", err)
			}
			return nil
		},
	}
	options.Number(c.Flags(), &plan.Replicas, "replicas", 1, options.MaxCount, "how many of the pods in --endpoints are to run")
	options.Duration(c.Flags(), &plan.Stable, "stable-for", 0, time.Hour, "how long no node may have restarted")
	c.Flags().StringVar(&plan.AuthFile, "auth-file", "", "the nodes' permissions file")
	options.Declare(c.Flags(), "auth-file", options.File, options.Check, options.HandlesEmpty)
	c.Flags().BoolVar(&awaitCluster, "await-cluster", false, "only wait until the pods have formed a cluster")
	return c
}
