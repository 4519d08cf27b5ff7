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

// leasesDocument is what 'fencepost leases' prints as JSON.
type leasesDocument struct {
	Leases   []wire.Lease   `json:"leases,omitzero"` // nil if the caller may not read them
	LastRuns []lastruns.Run `json:"last_runs,omitempty"`
}

func isForbidden(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Status == http.StatusForbidden
}

// lastRuns returns the runs under a lease whose keys begin with a readable prefix. A failure is only a warning.
func (e *environment) lastRuns(ctx context.Context, c *client.Client, lease *wire.Lease, readable ...string) []lastruns.Run {
	if fsm.CheckName(lease.Name+"/once", httpapi.DefaultLimits().NameBytes) != nil { // it is only a prefix
		return nil
	}
	runs, err := lastruns.Read(ctx, c, lease, readable)
	if err != nil {
		e.warn("last runs may be missing: %v", err)
	}
	return runs
}

// printOnlyRuns is for a caller who may not read a lease, but perhaps the records of its jobs.
// If there are none, it returns the refusal.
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

// readablePrefixes asks the nodes what the caller may read. If none tells, all names are worth a try.
func (e *environment) readablePrefixes(ctx context.Context) []string {
	for _, endpoint := range e.endpoints {
		attempt, cancel := context.WithTimeout(ctx, e.timeout/time.Duration(len(e.endpoints)+1))
		caller, err := e.whoAmI(attempt, endpoint)
		cancel()
		if err == nil {
			return caller.Read
		}
	}
	return []string{""}
}

func (e *environment) whoAmI(ctx context.Context, endpoint string) (caller wire.Caller, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(endpoint, "/")+"/v1/whoami", nil)
	if err != nil {
		return caller, err
	}
	httpClient, err := e.directClient(req) // a plain HTTP client with the user's credentials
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
	if err == nil && caller.Principal == "" && caller.Read == nil {
		err = errors.New("answer is not the API's")
	}
	return caller, err
}
