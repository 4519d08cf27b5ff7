package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"fencepost/cmd/fencepost/internal/survey"
)

// Beyond these, a member can't stand in for one that restarts.
const (
	maxSilenceMS = 3000
	maxLag       = 10_000
)

const repairAdvice = "If this change is the repair, skip the check with --no-hooks"

// keepsQuorum judges the answers of all possible pods. Kubernetes deletes the pods from ordinal
// replicas on. Then it replaces the others from the last to the first, and waits for each to be
// ready. It does not look at the pods that it has yet to replace.
func keepsQuorum(pods []survey.Answer, replicas int) error {
	if nothingServes(pods) {
		return nil
	}
	if err := survey.Formed(pods); err != nil {
		if !slices.ContainsFunc(pods, mayRejectSettings) {
			return fmt.Errorf("the cluster is down, or can't be reached: %w. %s", err, repairAdvice)
		}
		return fmt.Errorf("with the new settings, %w. A running cluster can't switch its TLS, its CA or its node secret in one step", err)
	}
	if err := keepsMembers(pods, replicas); err != nil {
		return err
	}
	newest := newestOf(pods)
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
	allMembersUp := len(members) > 0 && replicas-len(down) == len(members)
	// A failed upgrade leaves the last pod down. It is replaced first, so a rollback is safe.
	onlyLastDown := slices.Equal(down, []string{pods[replicas-1].URL})
	if allMembersUp || onlyLastDown {
		return nil
	}
	return fmt.Errorf("a member is down or not ready, so restarting another could lose the quorum. First repair it: see 'fencepost cluster status'. Not up: %s. %s",
		strings.Join(down, ", "), repairAdvice)
}

// keepsMembers returns an error if one of the pods that Kubernetes would delete answers as a member.
func keepsMembers(pods []survey.Answer, replicas int) error {
	members := newestOf(pods).Members
	for _, pod := range slices.Backward(pods[replicas:]) {
		if slices.Contains(members, pod.ID) {
			return fmt.Errorf("%[1]s would lose its pod, but is still a member. First run 'fencepost cluster remove %[1]s'", pod.Name)
		}
	}
	return nil
}

func newestOf(pods []survey.Answer) survey.Answer {
	return slices.MaxFunc(pods, func(a, b survey.Answer) int { return cmp.Compare(a.Index, b.Index) })
}

// mayRejectSettings reports whether the new TLS settings or permissions may be why a pod has not answered.
func mayRejectSettings(pod survey.Answer) bool {
	return pod.Err != nil && !isAbsent(pod.Err) && !errors.Is(pod.Err, syscall.ECONNREFUSED)
}

func isUp(pod, newest survey.Answer) bool {
	caughtUp := pod.Index > 0 && pod.Index+maxLag >= newest.Index
	return slices.Contains(newest.Members, pod.ID) && !pod.Removed && !pod.Unfit && caughtUp && pod.LastContactMS <= maxSilenceMS
}

// nothingServes reports whether no cluster has formed yet, or the only pod is down. Several pods
// that refuse connections prove nothing: a network policy may do that.
func nothingServes(pods []survey.Answer) bool {
	existing := slices.DeleteFunc(slices.Clone(pods), func(pod survey.Answer) bool { return isAbsent(pod.Err) })
	if len(existing) == 1 && errors.Is(existing[0].Err, syscall.ECONNREFUSED) {
		return true
	}
	return !slices.ContainsFunc(existing, func(pod survey.Answer) bool { return pod.Err != nil || pod.ClusterID != "" })
}
