// Package rundetails has the details that 'fencepost lock' adds to a job's record, the key that lists the runs of a job
// that runs once (--once-per, --once-for). The Go client writes that record. This package lets lock pass it extra data
// without adding to the client's public API.
package rundetails

import (
	"context"
	"time"
)

// Details are optional fields of a record's last run. No client needs them to tell whether a job is due.
type Details struct {
	Began    time.Time `json:"began,omitzero"` // when the run began, after any wait for the lease
	Ended    time.Time `json:"ended,omitzero"`
	ExitCode *int      `json:"exit_code,omitempty"`
	Signal   int       `json:"signal,omitempty"` // the signal that killed the command, or 0
	// NotStarted says in a few words why the command could not start. Such a run has no other details.
	NotStarted string `json:"not_started,omitempty"`
}

// A Turn is the data that lock shares with a client.OnceTurn, which is one chance to run the job.
type Turn struct {
	// Details are stored by the next OnceTurn.Begin or OnceTurn.Record. The client clears them if the cluster refuses
	// the write for its size or for the quota.
	Details Details
	// Succeeded is when the run succeeded or, for a job that runs at most once, when it began. From it, the client
	// computes the record's late_at: the time from which the job counts as late. It does so only if Succeeded is not
	// zero, and the run is recorded as its period's run. If the cluster refuses the write even without Details, the
	// client clears Succeeded, too.
	Succeeded time.Time
	// Holder, unless it is empty, is recorded as the run's holder, in place of the lease's holder label.
	Holder string
	// Stored is the record as the client has last read it; nil if there was none.
	Stored []byte
	// Rewrite stores the current run again, in the same state but with Details. It sends nothing once the lease is
	// lost.
	Rewrite func(context.Context) error
}

// A Link is embedded in client.OnceTurn, so that Of can reach the Turn through an unexported method. Link must have no
// exported field or method, because that would become part of OnceTurn's public API.
type Link struct{ shared Turn }

func (l *Link) turn() *Turn { return &l.shared }

// Of returns the Turn of a *client.OnceTurn.
func Of(t interface{ turn() *Turn }) *Turn { return t.turn() }
