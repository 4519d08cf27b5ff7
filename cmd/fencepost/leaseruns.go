package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/lastruns"
	"fencepost/fsm"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
)

// This file supports 'fencepost leases NAME', which also shows the last run of each job that runs once under that
// lease. The runs come from the jobs' records: the keys NAME/once and NAME/once/JOB. The cluster checks permissions
// by prefix. So a user who may read "NAME/" can read those keys, but not the lease NAME itself.

// leasesDocument is what 'fencepost leases' prints as JSON.
type leasesDocument struct {
	Leases   []wire.Lease   `json:"leases,omitzero"` // nil if the user may not read the leases
	LastRuns []lastruns.Run `json:"last_runs,omitempty"`
}

func isForbidden(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Status == http.StatusForbidden
}

// lastRuns returns the last run of each job under lease. It reads only records that begin with one of the readable
// prefixes. After a failure it prints a warning, and returns the runs that it has found.
func (e *environment) lastRuns(ctx context.Context, c *client.Client, lease *wire.Lease, readable ...string) []lastruns.Run {
	// lease.Name is the user's argument, which may be only a prefix of names, such as "". If no valid key can be
	// formed from it, there are no records to read.
	if fsm.CheckName(lease.Name+"/once", httpapi.DefaultLimits().NameBytes) != nil {
		return nil
	}
	runs, err := lastruns.Read(ctx, c, lease, readable)
	if err != nil {
		e.warn("last runs may be missing: %v", err)
	}
	return runs
}

// printOnlyRuns is called after the cluster has refused, with the error refusal, to show the lease that is called
// name. It prints the runs whose records the user may read. If there are none, it returns refusal.
func (e *environment) printOnlyRuns(ctx context.Context, c *client.Client, name string, refusal error) error {
	runs := e.lastRuns(ctx, c, &wire.Lease{Name: name}, e.readablePrefixes(ctx)...)
	if len(runs) == 0 {
		return refusal
	}
	fmt.Fprintf(e.stderr, "You may not read the lease %q, so only its last runs are shown.\n", name)
	if e.output == outputJSON {
		return e.printJSON(leasesDocument{LastRuns: runs})
	}
	return lastruns.Print(e.stdout, name, runs)
}

// readablePrefixes returns the prefixes of the names that the user may read. It asks one endpoint after another, each
// for a share of --timeout. If none answers, it returns the empty prefix, so that callers try all names.
func (e *environment) readablePrefixes(ctx context.Context) []string {
	for _, endpoint := range e.endpoints {
		// One share of the timeout remains for the caller.
		share := e.timeout / time.Duration(len(e.endpoints)+1)
		attempt, cancel := context.WithTimeout(ctx, share)
		caller, err := e.whoAmI(attempt, endpoint)
		cancel()
		if err == nil {
			return caller.Read
		}
	}
	return []string{""}
}

// whoAmI asks one endpoint for the user's principal and permissions. It does not retry.
func (e *environment) whoAmI(ctx context.Context, endpoint string) (caller wire.Caller, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(endpoint, "/")+"/v1/whoami", nil)
	if err != nil {
		return caller, err
	}
	httpClient, err := e.authorizedHTTPClient(req)
	if err != nil {
		return caller, err
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return caller, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return caller, errors.New(resp.Status)
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&caller)
	// A JSON object without either field did not come from a fencepost node.
	if err == nil && caller.Principal == "" && caller.Read == nil {
		err = errors.New("answer is not the API's")
	}
	return caller, err
}
