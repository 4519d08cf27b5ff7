package retry

// A Verdict classifies the result of one attempt: whether it has changed anything, and whether a retry can help.
type Verdict int

const (
	// Answered means that the call has succeeded.
	Answered Verdict = iota
	// Refused means that the cluster has definitely refused the call: neither this attempt nor an earlier one has
	// changed anything.
	Refused
	// Rejected means that this attempt changed nothing, and that a retry would fare no better.
	// It says nothing about earlier attempts.
	Rejected
	// Unavailable means that this attempt changed nothing, and that a retry may succeed.
	Unavailable
	// Unknown means that this attempt may have been applied.
	Unknown
)

// An Outcome says whether a call that has not succeeded may have been applied, judging by all its attempts so far.
type Outcome int

const (
	// NotApplied means that nothing has changed.
	NotApplied Outcome = iota
	// MaybeAppliedEarlier means that this call has changed nothing, but an earlier call with the same idempotency key
	// may have. It is the initial outcome of a call whose idempotency key the application chose.
	MaybeAppliedEarlier
	// MaybeApplied means that an attempt of this call may have been applied.
	MaybeApplied
)

// after returns the outcome after one more attempt with verdict v. Once the call may have been applied, only the
// verdict Refused can prove that it was not.
func (o Outcome) after(v Verdict) Outcome {
	switch v {
	case Refused:
		return NotApplied
	case Unknown:
		return MaybeApplied
	}
	return o
}

// Next says whether and when a failed attempt is retried.
type Next int

const (
	// AfterBackoff retries after a pause, unless the verdict is final or a limit is reached.
	AfterBackoff Next = iota
	// AtOnce retries without a pause, even if the call's patience or its connect timeout has run out. It is for an
	// attempt that has ended as planned, such as one of the series of requests that make up a long wait.
	AtOnce
	// Never ends the call.
	Never
)

// A Result describes one attempt. The zero Result is a success.
type Result struct {
	Verdict Verdict
	Sent    bool  // a node accepted the connection, so the request may have arrived
	Err     error // why the attempt failed
	Next    Next
	// Temporary is true if the cause of a refusal or rejection may go away. The attempt is then retried while the
	// patience lasts.
	Temporary bool
	// OutOfResources is true if this process lacked a resource to send the attempt, such as a file descriptor. A call
	// that may wait, such as an acquire with a wait, then keeps retrying until its wait is over, even though it reaches
	// no node.
	OutOfResources bool

	// The remaining fields only help to describe a failure.
	Connected bool   // the node accepted a connection, even if the request was not sent
	Worked    bool   // the node had served the attempt for a while, as it serves a watch, before the failure
	Node      string // the node that has failed, if the attempt may have moved on from its first one
}
