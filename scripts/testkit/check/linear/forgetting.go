package linear

import (
	"bytes"
	"net/http"
	"time"
)

const (
	// retention is how long the cluster remembers a client's Idempotency-Key at least (P11).
	retention = 10 * time.Minute
	// lateArrival is how long after its sending an attempt without an outcome may be applied.
	lateArrival = time.Minute
)

// A series is the requests that have had one Idempotency-Key, the oldest first. It has
// more than one only if the cluster may have forgotten that key.
type series []*request

// repeatedBy returns the request of which q is one more attempt, or nil if q may be a new one.
// After the retention, only the answer can tell: the cluster's clock may have stood still.
func (s series) repeatedBy(q *request, drift float64) *request {
	for _, earlier := range s {
		if sameOutcome(earlier, q) {
			return earlier
		}
	}
	if len(s) == 0 || s[0].mayBeForgottenAt(q, drift) {
		return nil
	}
	return s[0]
}

// with adds a request that may be new. Its success may instead be that of an earlier one whose
// answer was lost. And if it only repeats an earlier answer, it may have done nothing.
func (s series) with(q *request) series {
	for _, earlier := range s {
		switch {
		case earlier.Status != http.StatusOK && earlier.maybe:
			q.start = min(q.start, earlier.start)
		case earlier.Status == http.StatusOK && sameAnswer(earlier, q):
			unknown := *q.Exchange
			unknown.Status = 0
			q.Exchange = &unknown
			q.maybe = true
		}
	}
	return append(s, q)
}

func (q *request) mayBeForgottenAt(again *request, drift float64) bool {
	applied := again.End
	if again.Status != http.StatusOK && again.maybe {
		applied = max(applied, again.Start+int64(lateArrival))
	}
	return float64(applied-q.start) >= float64(retention)*(1-drift)
}

// sameAnswer ignores the newline that an answer lacks on a stream.
func sameAnswer(a, b *request) bool {
	return bytes.Equal(bytes.TrimSpace(a.Answer), bytes.TrimSpace(b.Answer))
}

func sameOutcome(a, b *request) bool {
	return outcomeOf(a) != 0 && outcomeOf(a) == outcomeOf(b)
}

// outcomeOf is the token or version of a success, which no other application has. It is 0 if there is none.
func outcomeOf(q *request) uint64 {
	var told struct{ Token, Version uint64 }
	if !q.answered(&told) {
		return 0
	}
	return max(told.Token, told.Version)
}
