package lastruns

import (
	"slices"
	"strings"

	"fencepost/client"
)

const (
	maxJobNameBytes = 64
	alphanumerics   = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
)

// JobOf takes the key of a job's record, and returns the names of its lease and its job. job is "" if the job has no
// name. ok is true if the key is named LEASE/once or LEASE/once/JOB, and is either owned by that lease or has no owner.
// JobOf doesn't look at the key's value.
func JobOf(key *client.Key) (lease, job string, ok bool) {
	lease, ok = strings.CutSuffix(key.Key, "/once")
	if at := strings.LastIndex(key.Key, "/once/"); !ok && at >= 0 {
		lease = key.Key[:at]
		job = key.Key[at+len("/once/"):]
		ok = isJobName(job)
	}
	ownedByAnother := key.Lease != "" && key.Lease != lease
	return lease, job, ok && !ownedByAnother
}

// isJobName reports whether name begins with a letter or digit, has only those and "._-", and is not too long.
func isJobName(name string) bool {
	return len(name) <= maxJobNameBytes && strings.IndexAny(name, alphanumerics) == 0 && strings.Trim(name, alphanumerics+"._-") == ""
}

// NarrowPrefix narrows base to the parts that the given prefixes cover, such as those that the caller may read.
// The results are sorted, and don't overlap. For example, with base "a/", the prefixes "a/x", "a/xy" and "b" give
// "a/x". The prefix "a" covers all of base, and gives "a/".
func NarrowPrefix(base string, prefixes []string) (narrowed []string) {
	for _, prefix := range slices.Sorted(slices.Values(prefixes)) {
		if strings.HasPrefix(base, prefix) {
			return []string{base}
		}
		// The prefixes are sorted, so if any result already covers this prefix, it is the last one.
		covered := len(narrowed) > 0 && strings.HasPrefix(prefix, narrowed[len(narrowed)-1])
		if strings.HasPrefix(prefix, base) && !covered {
			narrowed = append(narrowed, prefix)
		}
	}
	return narrowed
}
