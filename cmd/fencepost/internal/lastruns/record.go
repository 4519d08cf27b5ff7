package lastruns

import (
	"cmp"
	"slices"
	"strings"

	"fencepost/client"
)

const (
	maxJobNameBytes = 64
	alphanumerics   = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
)

// JobOf returns whose record a key is, judged by its name and owner. job is "" for the job without a name.
func JobOf(key *client.Key) (lease, job string, ok bool) {
	lease, ok = strings.CutSuffix(key.Key, "/once")
	if at := strings.LastIndex(key.Key, "/once/"); !ok && at >= 0 {
		lease = key.Key[:at]
		job = key.Key[at+len("/once/"):]
		ok = isJobName(job)
	}
	return lease, job, ok && cmp.Or(key.Lease, lease) == lease
}

func isJobName(name string) bool {
	return len(name) <= maxJobNameBytes && strings.IndexAny(name, alphanumerics) == 0 && strings.Trim(name, alphanumerics+"._-") == ""
}

// Within narrows prefixes to the keys that begin with base. The results are sorted, and don't overlap.
func Within(base string, prefixes []string) (narrowed []string) {
	for _, prefix := range slices.Sorted(slices.Values(prefixes)) {
		if strings.HasPrefix(base, prefix) {
			return []string{base}
		}
		covered := len(narrowed) > 0 && strings.HasPrefix(prefix, narrowed[len(narrowed)-1])
		if strings.HasPrefix(prefix, base) && !covered {
			narrowed = append(narrowed, prefix)
		}
	}
	return narrowed
}
