// Package lock implements 'fencepost lock'. It runs a command while it holds a lease, and kills the command before
// anybody else can get that lease. It forwards signals, and shares the terminal with the command. Start reading at
// Run in run.go.
//
// The comments use these words:
//   - "lock" and "we" are this process. TERM, KILL and INT are the signals SIGTERM, SIGKILL and SIGINT.
//   - The command is the program that the user gave. The job is the command and all processes that it starts.
//   - The lease's deadline is when the client counts the lease as lost, unless it is renewed. The margin is the time
//     from then until somebody else can get the lease, a tenth of the TTL.
//   - The watcher is a second process, on Linux only, which kills the job if lock is killed or stopped. See
//     watcher_linux.go.
//   - A job that runs once is limited to one successful run per period, or per value such as a scheduled time. Its
//     runs are stored in a key, the job's record. See once.go.
//   - A note is information in that record that is only for people: when and how a run ended, or why it could not
//     start.
package lock

import (
	"fmt"
	"io"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/pgfence"
)

// The exit codes that lock uses in addition to those of its command.
const (
	ExitNotAcquired   = 75  // the command was not started, and a later attempt may succeed (EX_TEMPFAIL)
	ExitLost          = 76  // the lease was lost: lock stopped the command, or the command exited too late
	ExitNotRecorded   = 77  // the command succeeded, but the job's record doesn't show it, so it may run again
	ExitNotExecutable = 126 // as in shells
	ExitNotFound      = 127 // as in shells
	ExitSignal        = 128 // plus the number of the signal that killed the command, as in shells
)

// TermLeadDivisor limits how early a command is stopped. When renewals fail, it gets TERM at most
// TTL/TermLeadDivisor before the lease's deadline.
//
// This leaves enough time to retry renewals. The first renewal is sent after 33% of the TTL. The deadline is at 90%, so
// TERM comes at 70% at the earliest. More than a third of the TTL lies in between.
const TermLeadDivisor = 5

// A Claim holds the parameters for acquiring a lease. Each field sets the client's option of the same name.
type Claim struct {
	Holder           string
	TTL, Wait, Grace time.Duration
	Slots, Take      uint64 // how many slots the lease has, and how many of them this holder takes
}

// Options returns the claim as options for the client's Acquire.
func (a *Claim) Options() []client.AcquireOption {
	return []client.AcquireOption{
		client.Holder(a.Holder), client.TTL(a.TTL), client.Wait(a.Wait), client.Slots(a.Slots), client.Take(a.Take), client.Grace(a.Grace),
	}
}

// Messages is a writer that never blocks on a slow reader, such as logwriter.Writer.
type Messages interface {
	io.Writer
	CatchUp() // waits briefly until the buffered messages are written
	Flush()   // does the same with a longer timeout; call it before the process exits
}

// Config describes one run of a command. The command gets the standard streams of this process.
type Config struct {
	Name string // the name of the lease
	Claim
	// WaitGiven is true if the user has set Claim.Wait. Otherwise a job that runs once waits for the lease for one
	// period, or for a day if it runs once per value.
	WaitGiven bool
	Once      client.Once    // how often the command may run
	Fence     *pgfence.Fence // nil if no database checks the token
	Argv      []string       // the program and its arguments
	// Unset lists variables to remove from the command's environment (NAME), and Set those to add (NAME=value).
	Unset, Set []string
	KillAfter  time.Duration // the delay between TERM and KILL
	Timeout    time.Duration // the timeout of each call to the cluster, in addition to Wait
	// TimeoutGiven is true if the user has set Timeout. Otherwise recording a success is retried for longer than that.
	TimeoutGiven bool
	ConflictCode int                                            // the exit code if somebody else holds the lease
	Quiet        bool                                           // print only warnings and failures
	Stderr       Messages                                       // receives lock's own messages
	Connect      func(...client.Option) (*client.Client, error) // creates a client, with the user's options plus these
}

// RunsOnce reports whether the command is a job that runs once: per period (Once.Per), or per value (Once.For).
func (c *Config) RunsOnce() bool { return c.Once.Per != 0 || c.Once.For != "" }

// say prints one line for the user, with the prefix "fencepost: ".
func say(w io.Writer, format string, args ...any) { fmt.Fprintf(w, "fencepost: "+format+"\n", args...) }
