package lock

import (
	"context"
	"io"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"fencepost/client"
)

// outerLeasesVariable lists the leases of the locks around the innermost one, which has FENCEPOST_LEASE.
const outerLeasesVariable = "FENCEPOST_OUTER_LEASES"

// enclosingLeases returns an entry for each lock whose job this process is part of.
func enclosingLeases() []string {
	entries := strings.Fields(os.Getenv(outerLeasesVariable))
	token, err := strconv.ParseUint(os.Getenv("FENCEPOST_TOKEN"), 10, 64)
	if name := os.Getenv("FENCEPOST_LEASE"); err == nil && name != "" {
		entries = append(entries, entryPrefix(name)+strconv.FormatUint(token, 10))
	}
	return entries
}

// entryPrefix is what comes before the token in an entry of enclosingLeases.
func entryPrefix(name string) string { return url.QueryEscape(name) + "=" }

// WarnIfNested warns if a claim has to wait for the job that makes it. Waiting can still be right: the
// job may have started this process in the background.
func WarnIfNested(ctx context.Context, w io.Writer, c *client.Client, name string, claim Claim) {
	entries := enclosingLeases()
	sameName := func(entry string) bool { return strings.HasPrefix(entry, entryPrefix(name)) }
	if claim.Wait == 0 || !slices.ContainsFunc(entries, sameName) {
		return
	}
	// Confirm with the cluster: the variables can outlive their lease, or belong to another cluster.
	ctx, cancel := context.WithTimeout(ctx, 5*reportWaitAfter) // five seconds
	defer cancel()
	lease, err := c.GetLease(ctx, name)
	// Without permission to read the lease, assume that the enclosing lock has taken as many slots as this claim.
	blocked := isForbidden(err) && 2*claim.Take > claim.Slots
	if err == nil {
		var ours uint64
		for _, h := range lease.Holders {
			if slices.Contains(entries, entryPrefix(name)+strconv.FormatUint(h.Token, 10)) {
				ours += h.Take
			}
		}
		blocked = ours > 0 && ours+claim.Take > lease.Slots
	}
	if blocked {
		say(w, "warning: this job is waiting for a lease that it holds: it gets %s only after the lock around it has ended", name)
	}
}
