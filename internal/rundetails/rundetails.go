// Package rundetails has what 'fencepost lock' adds to a run in the record of a once-per job.
// The Go client writes the record, and this package lets lock take part without adding to the client's API.
package rundetails

import (
	"context"
	"time"
)

// Details are optional fields of a record's last run. No client needs them to tell whether a job is due.
type Details struct {
	Began    time.Time `json:"began,omitzero"` // after any wait for the lease
	Ended    time.Time `json:"ended,omitzero"`
	ExitCode *int      `json:"exit_code,omitempty"`
	Signal   int       `json:"signal,omitempty"` // that has ended the command
	// NotStarted says in a few words why the command could not start. Such a run has no other details.
	NotStarted string `json:"not_started,omitempty"`
}

// A Turn is what lock shares with a client.OnceTurn.
type Turn struct {
	// Details go into the next write of Begin or Record. The client clears them if they don't fit.
	Details Details
	// Succeeded is when the run has succeeded, or begun if that counts. Unless it is zero, a run that
	// counts for a period is stored with late_at. The client clears it if that doesn't fit.
	Succeeded time.Time
	// Holder, unless it is empty, is recorded in place of the label of the lease.
	Holder string
	// Stored is the record as the client has last read it; nil if there was none.
	Stored []byte
	// Rewrite stores the run that has begun again, in the same state and with Details. It sends nothing once the lease is lost.
	Rewrite func(context.Context) error
}

// A Link is embedded in client.OnceTurn. It must have no exported field or method, or users would see that.
type Link struct{ shared Turn }

func (l *Link) turn() *Turn { return &l.shared }

// Of returns the Turn of a *client.OnceTurn.
func Of(t interface{ turn() *Turn }) *Turn { return t.turn() }
