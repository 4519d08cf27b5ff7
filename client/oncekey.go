package client

import "strings"

const (
	maxJobNameBytes = 64
	maxKeyBytes     = 512 // the cluster's limit
	alphanumerics   = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
)

// onceKey returns the key that records the runs of a job under DoOnce, or an error if the job's name is invalid.
// lease is the name of the job's lease. job is Once.Name, which may be empty.
// The errors look like the cluster's refusal of an invalid request. The "" means that they name no field of a request.
func onceKey(lease, job string) (string, error) {
	if job == "" {
		return lease + "/once", nil
	}
	key := lease + "/once/" + job
	validCharacters := strings.Trim(job, alphanumerics+"._-") == ""
	validStart := strings.Contains(alphanumerics, job[:1])
	switch {
	case len(job) > maxJobNameBytes || !validCharacters || !validStart:
		return "", invalid("", "a job's name has 1 to %d of A-Z a-z 0-9 . _ - and begins with a letter or digit, unlike %q", maxJobNameBytes, abbreviate(job))
	case job == "once": // LEASE/once/once is already the record of a job whose lease is named LEASE/once
		return "", invalid("", `a job's name must not be "once": choose another`)
	case len(key) > maxKeyBytes:
		return "", invalid("", "the key of the job's record would have %d bytes, and the limit is %d: shorten the name of the lease or of the job", len(key), maxKeyBytes)
	}
	return key, nil
}
