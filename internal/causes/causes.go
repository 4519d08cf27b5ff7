// Package causes chooses what an error says about a series of failed attempts (rule C28 in docs/reference/clients.md).
// The last attempt often tells least: it may have gone to a node that is down, while another one has explained that
// there is no leader. The Go client collects the failures, and the commands base their advice on the result.
package causes

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"
)

const (
	// maxNodes limits how many failures are kept, and how many further nodes a message names.
	maxNodes = 8
	// MaxAge is for how long a failure counts as recent. A node that is no longer tried, because it has left the cluster,
	// would otherwise be named for ever.
	MaxAge = time.Minute
)

// A Kind says how much a failure tells about its cause. A greater Kind tells more.
type Kind int

const (
	// Interrupted means that the caller's deadline or cancellation has ended the attempt.
	Interrupted Kind = iota
	// NoConnection means that the node has accepted no connection.
	NoConnection
	// NoAnswer means that the node has been silent for a whole attempt, or that the connection broke.
	NoAnswer
	// Symptom is any other failure, such as a proxy's answer, a bad certificate, or a lack of file descriptors.
	Symptom
	// Answer means that the node itself has said what is wrong.
	Answer
)

// A Failure describes one failed attempt.
type Failure struct {
	Node  string // the node's host and port
	Began time.Time
	Kind  Kind
	Err   error
	// Slow is true if the node has accepted the connection, and the attempt has then run out of time.
	Slow bool
	// Unreached has the nodes that the client knows to give no answer. Its calls take turns at the nodes, so one call may
	// never get to some of them.
	Unreached []string

	ended time.Time
}

// Recent holds the latest failure of each node. The zero value is empty. It is not safe for concurrent use.
type Recent struct {
	failures    []Failure // oldest first; none is Interrupted
	interrupted Failure   // zero unless the last attempt was Interrupted
	unreached   []string  // as in the last Failure
}

// Add records an attempt that has just failed. It outdates the node's earlier failure, unless it was Interrupted.
func (r *Recent) Add(f Failure) {
	f.ended = time.Now()
	r.unreached = f.Unreached[:min(len(f.Unreached), maxNodes)]
	r.failures = slices.DeleteFunc(r.failures, func(old Failure) bool { return f.ended.Sub(old.ended) > MaxAge })
	if f.Kind == Interrupted {
		r.interrupted = f
		return
	}
	r.interrupted = Failure{}
	i := slices.IndexFunc(r.failures, func(old Failure) bool { return old.Node == f.Node })
	if i >= 0 {
		// Attempts can overlap. If a slow node has answered an earlier one meanwhile, it is not silent.
		if old := r.failures[i]; old.ended.After(f.Began) && old.Kind > f.Kind {
			return
		}
		r.failures = slices.Delete(r.failures, i, i+1)
	}
	r.failures = append(r.failures, f)
	r.failures = r.failures[max(0, len(r.failures)-maxNodes):]
}

// Clear forgets all failures. Call it when a node has worked.
func (r *Recent) Clear() { *r = Recent{} }

// Err returns the most telling error, and of equal ones the newest. If there is more to say, it wraps that error in a
// *Summary. It returns nil if there is no failure.
func (r *Recent) Err() error {
	best := r.interrupted
	for _, f := range r.failures {
		if f.Kind >= best.Kind {
			best = f
		}
	}
	s := &Summary{Err: best.Err}
	slow := r.interrupted.Slow
	for _, f := range r.failures {
		slow = slow || f.Slow
		if f.Kind <= NoAnswer && f.Node != best.Node {
			s.unanswered = append(s.unanswered, f.Node)
		}
	}
	for _, node := range r.unreached {
		tried := node == r.interrupted.Node || slices.ContainsFunc(r.failures, func(f Failure) bool { return f.Node == node })
		if !tried {
			s.unanswered = append(s.unanswered, node)
		}
	}
	s.slow = slow && best.Kind <= NoAnswer
	s.timedOut = best.Kind != Interrupted && errors.Is(r.interrupted.Err, context.DeadlineExceeded)
	if s.unanswered == nil && !s.slow && !s.timedOut {
		return best.Err
	}
	slices.Sort(s.unanswered)
	return s
}

// A Summary is the most telling error of several attempts, with what the others have shown.
type Summary struct {
	Err error

	unanswered []string // the other nodes whose latest attempt got no answer
	slow       bool     // see IsSlow
	timedOut   bool     // the caller's deadline has ended the last attempt, and Err is from an earlier one
}

func (s *Summary) Error() string {
	text := s.Err.Error()
	if s.unanswered != nil {
		text += "; no answer from " + strings.Join(s.unanswered, ", ")
	}
	if s.timedOut {
		text += "; the last attempt ended with " + context.DeadlineExceeded.Error()
	}
	return text
}

func (s *Summary) Unwrap() error { return s.Err }

// IsSlow reports whether more time might have helped: a node was connected but has not answered in time, and no attempt
// has shown anything more telling. err is from [Recent.Err].
func IsSlow(err error) bool {
	s, ok := errors.AsType[*Summary](err)
	return ok && s.slow
}

// TimedOut reports whether the caller's deadline has ended the last attempt, or a timeout is all that is known. err
// is from [Recent.Err].
func TimedOut(err error) bool {
	s, ok := errors.AsType[*Summary](err)
	return errors.Is(err, context.DeadlineExceeded) || ok && (s.slow || s.timedOut)
}
