// Package lock runs a command while it holds a lease, and kills the command before anybody
// else can get that lease. It forwards signals, and shares the terminal with the command.
// On Linux, a second process kills the command if this one can't: see watcher_linux.go.
package lock

import (
	"fmt"
	"io"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/pgfence"
)

// The exit codes of a run, beside those of its command.
const (
	ExitNotAcquired   = 75  // as EX_TEMPFAIL: another time it may go well
	ExitLost          = 76  // the command was stopped, or had ended too late
	ExitNotRecorded   = 77  // the command has succeeded, and may be repeated all the same
	ExitNotExecutable = 126 // these three as shells have them
	ExitNotFound      = 127
	ExitSignal        = 128
)

// LossParts: so long before the lease is lost, as a part of the TTL, the
// command is asked to end. A third of the TTL goes by before the first
// renewal, and a tenth is the margin after the loss; what is left in between,
// more than a third, is for repeating renewals that fail.
const LossParts = 5

// A Claim says what lease is wanted.
type Claim struct {
	Holder           string
	TTL, Wait, Grace time.Duration
	Slots, Take      uint64
}

// Options are the claim as the client takes it.
func (a *Claim) Options() []client.AcquireOption {
	return []client.AcquireOption{
		client.Holder(a.Holder), client.TTL(a.TTL), client.Wait(a.Wait), client.Slots(a.Slots), client.Take(a.Take), client.Grace(a.Grace),
	}
}

// Messages is a writer that never waits for its reader, as logwriter.Writer.
type Messages interface {
	io.Writer
	CatchUp() // waits a moment for the reader
	Flush()   // waits longer, before the process ends
}

// Config describes one run of a command. The command gets the standard streams of this process.
type Config struct {
	Name string // of the lease
	Claim
	WaitGiven    bool           // if not, a command that runs once waits for one period
	Once         client.Once    // how often the command may run
	Fence        *pgfence.Fence // nil if no database checks the token
	Argv         []string       // the command
	Unset, Set   []string       // changes of its environment: NAME, and then NAME=value
	KillAfter    time.Duration  // from TERM to KILL
	Timeout      time.Duration  // of each call, beyond Wait
	TimeoutGiven bool           // if not, a success is retried for longer
	ConflictCode int            // the exit code if somebody else holds the lease
	Quiet        bool           // print only warnings and failures
	Stderr       Messages
	Connect      func(...client.Option) (*client.Client, error)
}

// RunsOnce says whether Once limits how often the command runs.
func (c *Config) RunsOnce() bool { return c.Once.Per != 0 || c.Once.For != "" }

// say tells a person something beside the output.
func say(w io.Writer, format string, args ...any) { fmt.Fprintf(w, "fencepost: "+format+"\n", args...) }
