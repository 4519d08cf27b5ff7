package rollout

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"fencepost/cmd/fencepost/internal/survey"
)

// This file judges from the pods' answers whether a rollout is safe. A survey.Answer is one pod's status, or in Err the
// reason why the pod did not answer. In the status, ID is the pod's member ID, Members has the IDs of all members that
// it knows, and Index is that of the last entry that it has applied. A pod's ordinal is its number in the StatefulSet,
// from 0.

// A member counts as down if it has not heard from the leader for more than maxSilenceMS, or is more than maxLag
// entries behind. It could not keep up the quorum while another member restarts.
const (
	maxSilenceMS = 3000
	maxLag       = 10_000
)

// repairAdvice ends an error about a broken cluster, which this very rollout may be meant to repair. --no-hooks is
// Helm's flag.
const repairAdvice = "If this change is the repair, skip the check with --no-hooks"

// checkKeepsQuorum returns an error if the rollout could cost the cluster its quorum. pods holds the answers of all
// possible pods, by ordinal. replicas is the number of pods after the rollout.
//
// Kubernetes first deletes the pods with an ordinal of replicas or more. Then it replaces the others from the last to
// the first, and waits for each to be ready. It does not check the pods that it has yet to replace, so it would stop
// one member while another is down.
func checkKeepsQuorum(pods []survey.Answer, replicas int) error {
	if nothingServes(pods) {
		return nil
	}
	// Formed fails if no pod has answered that it belongs to a cluster.
	if err := survey.Formed(pods); err != nil {
		if !slices.ContainsFunc(pods, mayRejectSettings) {
			return fmt.Errorf("the cluster is down, or can't be reached: %w. %s", err, repairAdvice)
		}
		return fmt.Errorf("with the new settings, %w. A running cluster can't switch its TLS, its CA or its node secret in one step", err)
	}
	if err := checkKeepsMembers(pods, replicas); err != nil {
		return err
	}
	newest, err := newestOf(pods)
	if err != nil {
		return err
	}
	members := newest.Members
	if len(members) > replicas {
		return fmt.Errorf("the cluster has %d members, but would have %d pods. First remove the others with 'fencepost cluster remove'", len(members), replicas)
	}
	var down []string
	for _, pod := range pods[:replicas] {
		if !isUp(pod, newest) {
			down = append(down, pod.URL)
		}
	}
	// Compare the pods that are up with the members. down may also list new pods, which are not members yet.
	allMembersUp := len(members) > 0 && replicas-len(down) == len(members)
	// A failed upgrade leaves the last pod down. It is replaced first, so a rollback is safe.
	onlyLastDown := slices.Equal(down, []string{pods[replicas-1].URL})
	if allMembersUp || onlyLastDown {
		return nil
	}
	return fmt.Errorf("a member is down or not ready, so restarting another could lose the quorum. First repair it: see 'fencepost cluster status'. Not up: %s. %s",
		strings.Join(down, ", "), repairAdvice)
}

// checkKeepsMembers returns an error if one of the pods that Kubernetes would delete answers as a member.
func checkKeepsMembers(pods []survey.Answer, replicas int) error {
	newest, err := newestOf(pods)
	if err != nil {
		return err
	}
	for _, pod := range slices.Backward(pods[replicas:]) {
		if slices.Contains(newest.Members, pod.ID) {
			return fmt.Errorf("%[1]s would lose its pod, but is still a member. First run 'fencepost cluster remove %[1]s'", pod.Name)
		}
	}
	return nil
}

// newestOf returns the answer of the member that has applied the most entries. It fails if the pods are members of
// different clusters. Their indexes don't tell which is the right one: an empty cluster that has formed by mistake has
// the greatest.
func newestOf(pods []survey.Answer) (newest survey.Answer, err error) {
	for _, pod := range pods {
		if pod.ClusterID == "" || pod.Removed || pod.ReplacedBy != "" {
			continue
		}
		if newest.ClusterID != "" && newest.ClusterID != pod.ClusterID {
			return newest, fmt.Errorf("%s is in cluster %s, but %s is in cluster %s. First stop one of them: see 'Tell two clusters apart' in docs/operations/runbook.md. %s",
				newest.URL, newest.ClusterID, pod.URL, pod.ClusterID, repairAdvice)
		}
		if newest.ClusterID == "" || pod.Index > newest.Index {
			newest = pod
		}
	}
	return newest, nil
}

// mayRejectSettings reports whether the new TLS settings or permissions, with which the hook asks, may be why a pod has
// not answered. They are not the cause if the pod does not exist, or refuses connections.
func mayRejectSettings(pod survey.Answer) bool {
	return pod.Err != nil && !isPodAbsent(pod.Err) && !errors.Is(pod.Err, syscall.ECONNREFUSED)
}

// isUp reports whether a pod is a healthy member that has caught up with newest, the most up-to-date pod.
func isUp(pod, newest survey.Answer) bool {
	caughtUp := pod.Index > 0 && pod.Index+maxLag >= newest.Index
	// A pod is Unfit if it should not lead, for example because its log can't grow or its certificate has expired.
	return slices.Contains(newest.Members, pod.ID) && !pod.Removed && !pod.Unfit && caughtUp && pod.LastContactMS <= maxSilenceMS
}

// nothingServes reports whether there is no service that a rollout could interrupt. That is so in two cases:
//   - Only one pod exists, and it refuses connections, so it is down. For several pods, refused connections prove
//     nothing, because a network policy may cause them.
//   - Every pod that exists has answered, and none belongs to a cluster yet.
func nothingServes(pods []survey.Answer) bool {
	existing := slices.DeleteFunc(slices.Clone(pods), func(pod survey.Answer) bool { return isPodAbsent(pod.Err) })
	if len(existing) == 1 && errors.Is(existing[0].Err, syscall.ECONNREFUSED) {
		return true
	}
	return !slices.ContainsFunc(existing, func(pod survey.Answer) bool { return pod.Err != nil || pod.ClusterID != "" })
}
