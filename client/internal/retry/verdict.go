package retry

// A Verdict is what one attempt says about its call.
type Verdict int

const (
	// Answered means that the call has succeeded.
	Answered Verdict = iota
	// Refused means that the cluster has decided the call: no attempt has changed anything.
	Refused
	// Rejected means that this attempt changed nothing, and that a retry would fare no better.
	// It says nothing about earlier attempts.
	Rejected
	// Unavailable means that this attempt changed nothing, and that a retry may succeed.
	Unavailable
	// Unknown means that this attempt may have been applied.
	Unknown
)

// An Outcome is what all attempts so far say about a call that has not succeeded.
type Outcome int

const (
	// NotApplied means that nothing has changed.
	NotApplied Outcome = iota
	// MaybeAppliedEarlier means that this call has changed nothing, but that an earlier call with the
	// same idempotency key may have. It is the initial outcome of a call with the application's own key.
	MaybeAppliedEarlier
	// MaybeApplied means that an attempt of this call may have been applied.
	MaybeApplied
)

// after returns the outcome after one more attempt. Only a refusal clears a doubt.
func (o Outcome) after(v Verdict) Outcome {
	switch v {
	case Refused:
		return NotApplied
	case Unknown:
		return MaybeApplied
	}
	return o
}

// Next says when the attempt after a failed one starts.
type Next int

const (
	// AfterBackoff retries after a pause, unless the verdict is final or a limit is reached.
	AfterBackoff Next = iota
	// AtOnce retries without a pause, and whatever the limits. It is for an attempt that has ended
	// by design, such as one request of a long poll.
	AtOnce
	// Never ends the call.
	Never
)

// A Result describes one attempt. The zero Result is a success.
type Result struct {
	Verdict Verdict
	Sent    bool  // a node took the connection, so the request may have arrived
	Err     error // why the attempt failed
	Next    Next
	// Temporary says that the reason for a refusal or rejection may pass, so it is retried while the patience lasts.
	Temporary bool
	// Local says that this process lacked the means to send the attempt. A call that waits anyway waits for them, too.
	Local bool
	// NoTLS is true if the node answered a TLS handshake with unencrypted HTTP.
	NoTLS bool
}
