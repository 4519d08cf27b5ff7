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

// This file detects nesting: a job under lock may itself run lock or acquire. If it asks for the lease that the
// enclosing lock holds, it waits for itself. Environment variables tell it which leases enclose it.

// outerLeasesVariable names the environment variable that lists the leases of all enclosing locks except the
// innermost one. The innermost lease is in FENCEPOST_LEASE and FENCEPOST_TOKEN.
const outerLeasesVariable = "FENCEPOST_OUTER_LEASES"

// enclosingLeases returns an entry NAME=TOKEN for each lock whose job this process is part of.
func enclosingLeases() []string {
	entries := strings.Fields(os.Getenv(outerLeasesVariable))
	token, err := strconv.ParseUint(os.Getenv("FENCEPOST_TOKEN"), 10, 64)
	if name := os.Getenv("FENCEPOST_LEASE"); err == nil && name != "" {
		entries = append(entries, entryPrefix(name)+strconv.FormatUint(token, 10))
	}
	return entries
}

// entryPrefix returns the part of an entry of enclosingLeases that comes before the token.
func entryPrefix(name string) string { return url.QueryEscape(name) + "=" }

// WarnIfNested warns if acquiring the lease would have to wait for an enclosing lock to release it. This is not an
// error, because the job may have started this process in the background.
func WarnIfNested(ctx context.Context, w io.Writer, c *client.Client, name string, claim Claim) {
	entries := enclosingLeases()
	sameName := func(entry string) bool { return strings.HasPrefix(entry, entryPrefix(name)) }
	if claim.Wait == 0 || !slices.ContainsFunc(entries, sameName) {
		return
	}
	// Confirm with the cluster: the variables can outlive their lease, or belong to another cluster.
	ctx, cancel := context.WithTimeout(ctx, 5*reportWaitAfter)
	defer cancel()
	lease, err := c.GetLease(ctx, name)
	// blocked means that the claim can't be granted while the enclosing locks hold their slots. Without permission to
	// read the lease, assume that they hold as many slots as this claim takes. The two then don't fit together if twice
	// that number exceeds the lease's slots.
	blocked := isForbidden(err) && 2*claim.Take > claim.Slots
	if err == nil {
		var enclosingSlots uint64
		for _, h := range lease.Holders {
			if slices.Contains(entries, entryPrefix(name)+strconv.FormatUint(h.Token, 10)) {
				enclosingSlots += h.Take
			}
		}
		blocked = enclosingSlots > 0 && enclosingSlots+claim.Take > lease.Slots
	}
	if blocked {
		say(w, "warning: this job is waiting for a lease that it holds: it gets %s only after the lock around it has ended", name)
	}
}
