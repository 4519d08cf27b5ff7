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

// newChartHookCommand returns the hidden subcommand 'cluster chart-hook', which only the Helm chart in deploy/chart
// runs. Before a rollout (a change of the nodes' pods), it fails unless the cluster would keep its quorum throughout.
// With --await-cluster it only waits until the pods have formed a cluster. Package rollout does both.
func newChartHookCommand(env *environment) *cobra.Command {
	plan := rollout.Plan{Replicas: 1} // describes the pods as they will be after the rollout
	var awaitCluster bool
	c := &cobra.Command{
		Use: "chart-hook", Short: "Check that a rollout of the Helm chart is safe", Args: arguments(0), Hidden: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if plan.Replicas > len(env.endpoints) {
				return exit.UsageError(errors.New("--endpoints must name every pod that --replicas counts"))
			}
			plan.Pods = env.endpoints // all pods that the chart can have, of which the first plan.Replicas are to run
			plan.TLS = env.tls
			plan.Timeout = env.timeout
			// For a rollback, the chart sets two variables, which identify the revision to roll back to, and the one
			// last applied. If they are equal, no pod will restart, which is what Applied tells the check.
			revision := os.Getenv("CHART_REVISION")
			plan.Applied = revision != "" && revision == os.Getenv("CHART_APPLIED_REVISION")
			if awaitCluster {
				return plan.AwaitCluster(cmd.Context())
			}
			env.warnOfInvisibleCharacters(plan.AuthFile)
			if err := plan.Check(cmd.Context()); err != nil {
				return fmt.Errorf("this change is refused: %w. See 'If a change is refused' in docs/operations/kubernetes.md", err)
			}
			return nil
		},
	}
	options.Number(c.Flags(), &plan.Replicas, "replicas", 1, options.MaxCount, "how many of the pods in --endpoints are to run")
	options.Duration(c.Flags(), &plan.Stable, "stable-for", 0, time.Hour, "how long no node may have restarted")
	c.Flags().StringVar(&plan.AuthFile, "auth-file", "", "the nodes' permissions file")
	options.Declare(c.Flags(), "auth-file", options.File, options.SafetyCheck, options.HandlesEmpty)
	c.Flags().BoolVar(&awaitCluster, "await-cluster", false, "only wait until the pods have formed a cluster")
	return c
}
