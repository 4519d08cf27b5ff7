package cluster

import (
	"strings"

	"fencepost/cluster/internal/quota"
)

// This file has a node's Condition: the use of its limits, and the state of the files that it reloads while it runs,
// which are its permissions and its TLS certificates.

// These types describe a node's limits, and the refusals at them. Package quota has their fields.
type (
	Limit          = quota.Limit
	Usage          = quota.Usage
	Room           = quota.Room
	QuotaError     = quota.QuotaError
	QueueFullError = quota.QueueFullError
)

// maxReasonBytes limits the length of a reason in the status. A rejected file, for example, can have an error in
// every line.
const maxReasonBytes = 1000

// A Condition is what a node reports about its limits and its files.
type Condition struct {
	Limits []quota.Usage  `json:"limits"`
	Files  []ReloadedFile `json:"files,omitempty"`
	Room   quota.Room     `json:"room"`
	// Problems are human-readable warnings: a full disk, certificates that are about to expire, or a wrong clock.
	Problems []string `json:"problems,omitempty"`
}

// A ReloadedFile is a file, or a set of TLS files, that a node reloads while it runs.
type ReloadedFile struct {
	Use      string `json:"use"`                // what the file is for: "permissions", "http" or "raft"
	Rejected string `json:"rejected,omitempty"` // why the node can't load the file on disk; "" if it has loaded it
	// Digest is a hash of the TLS files in use, by which 'fencepost init push' sees whether the node has loaded new
	// ones.
	Digest string `json:"digest,omitempty"`
}

// reloadedFiles returns the state of the permissions file and of the certificates, with each reason shortened to
// one line.
func (c *Config) reloadedFiles() (list []ReloadedFile) {
	add := func(use, digest string, err error) {
		reason := ""
		if err != nil {
			reason = strings.Join(strings.Fields(err.Error()), " ")
		}
		if len(reason) > maxReasonBytes {
			reason = reason[:maxReasonBytes] + "…"
		}
		list = append(list, ReloadedFile{use, strings.ToValidUTF8(reason, "?"), digest})
	}
	if c.PermissionsRejected != nil {
		add("permissions", "", c.PermissionsRejected()) // it has no digest here
	}
	for _, cert := range c.certificates() {
		add(cert.Use, cert.Digest(), cert.Rejected())
	}
	return list
}
