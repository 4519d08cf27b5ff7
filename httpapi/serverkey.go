package httpapi

import (
	"strings"
	"time"

	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

// A request without an Idempotency-Key gets one from the node that takes it, and a 504
// tells it, so that the client can repeat the request. Such a key says until when it can
// be used, in milliseconds of the cluster clock: "1scoK4FQ….fencepost-until-83400". Its record
// is kept for as long, and afterwards the key is refused: a repetition is never applied a second
// time (P11).

// keyUsable is how long a key can still be used when the client gets it, at the latest.
const keyUsable = 30 * time.Second

// makeKey makes the key when the request is about to leave for the log: its body may have
// taken long to arrive.
func (x *exchange) makeKey() {
	x.keyUntil = x.h.node.Status().ClockMS + milliseconds(x.patience+answerBound+keyUsable)
	x.key = wire.NewExpiringKey(x.keyUntil)
}

// keyUntil is until when a key can be used; 0: the client chose it.
func keyUntil(key string) uint64 {
	_, until, _ := strings.Cut(key, fsm.ServerKeyMark)
	n, _ := wholeNumber(until)
	return n
}

// tooLateToAsk is said when a key that was made for this very attempt has expired.
const tooLateToAsk = "it took too long to get to the log, or the node that took it is far behind: nothing was changed"
