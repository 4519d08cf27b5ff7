package service

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file turns the state machine's outcomes into the API's refusals, each with a code and a human-readable detail.
//
// An Outcome has fields for all kinds of commands. These are used below:
//   - Name and Holder identify the lease that the outcome is about, and its holder.
//   - Token is the request's token or, for lease_held, the current holder's. LastToken is the lease's newest token.
//   - Reason says why the command was refused. For a stale token, Ended also says how its lease ended.
//   - Attempt counts how often the request has been received.

// enumName returns the API's name for a value of a protobuf enum. For example, CODE_LEASE_HELD becomes "lease_held".
func enumName[E ~int32](names map[int32]string, value E, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(names[int32(value)], prefix))
}

// codeOf returns the API's error code for an outcome's code, or "" for a success.
func codeOf(c fsmpb.Code) wire.Code {
	if c == fsmpb.Code_CODE_OK {
		return ""
	}
	code := wire.Code(enumName(fsmpb.Code_name, c, "CODE_"))
	if status, _ := code.HTTP(); status == 500 { // HTTP returns 500 for a code that the API lacks, such as "queued"
		return wire.CodeInternal
	}
	return code
}

// ReasonOf returns the API's name for an outcome's reason, or "" if there is no reason.
func ReasonOf(r fsmpb.Reason) string {
	if r == fsmpb.Reason_REASON_NONE {
		return ""
	}
	return enumName(fsmpb.Reason_name, r, "REASON_")
}

// requestInfo holds the facts about a request that are needed to word its refusal.
type requestInfo struct {
	caller *Caller
	name   string // the lease or key that the request is about; "" if it has no single name, like a transaction
	key    IdempotencyKey
}

// errorOf takes the results of a proposal, and returns the operation's error: err if the proposal failed, a refusal if
// the state machine refused the command, and nil on success.
func (info requestInfo) errorOf(reply cluster.Reply[*fsmpb.Outcome], err error) error {
	if err != nil {
		return err
	}
	if p := info.refusal(reply.Outcome, reply.Waited); p != nil {
		return p
	}
	return nil
}

// Expired returns the refusal of a request whose idempotency key has expired. If this node made the idempotency key
// for the current attempt, no earlier attempt can have used it, so the refusal says that nothing was changed.
func (k IdempotencyKey) Expired() *problem.Error {
	if k.generated {
		return problem.TooLateToAsk() // a 503, which the client can safely retry
	}
	return &problem.Error{Code: wire.CodeKeyExpired, Detail: "this attempt changed nothing, and whether an earlier one did is not on record any more: look before you make a new request"}
}

// notWaited is the argument waited of refusal for a request that has not waited.
const notWaited time.Duration = 0

// refusal returns the refusal for an outcome, or nil if the outcome is a success. waited is how long the request has
// waited at this node.
func (info requestInfo) refusal(o *fsmpb.Outcome, waited time.Duration) *problem.Error {
	code, isTxn := codeOf(o.Code), info.name == ""
	if code == "" {
		return nil
	}
	if code == wire.CodeKeyExpired {
		return info.key.Expired()
	}
	// Hide the lease unless the request named it, or the caller may read or acquire it.
	if o.Name != "" && !info.caller.mayKnowLease(o.Name, info.name) {
		o = withoutLease(o)
	}
	p := &problem.Error{Code: code, Reason: ReasonOf(o.Reason)}
	switch code {
	case wire.CodeForbidden:
		p.Detail = "the token belongs to another principal"
		info.caller.auditRefusal(p.Detail)
	case wire.CodeInvalidRequest:
		p.Field = o.Field
		p.Detail = o.Field + " was refused by the state machine"
		if o.Field == "guard" { // a shared lease needs guard mode "held", which only the state machine can check
			if !isTxn { // a write of one key gives its guard mode in a header
				p.Field = wire.HeaderFencingGuard
			}
			p.Detail = p.Field + " must be held, since the token's lease has more than one slot"
		}
	case wire.CodeLeaseHeld:
		describeHeld(p, o, waited)
	case wire.CodeSlotsDiffer:
		p.Slots = o.Slots
		p.Detail = "its holders use slots=" + strconv.FormatUint(o.Slots, 10) + ": use the same number"
	case wire.CodeCancelled:
		p.Detail = "the request was cancelled, or its client was gone for too long while it waited"
		if o.Reason == fsmpb.Reason_REASON_RESTORED {
			p.Detail = "a backup was restored, or the cluster recovered: all waits from before are over" + sameAnswer
		}
	case wire.CodeLeaseLost:
		p.Token, p.LastToken = o.Token, new(o.LastToken)
		p.Detail = lostDetail(o, info.name)
	case wire.CodeStaleToken:
		p.Token, p.Watermark = o.Token, new(o.Watermark)
		p.Detail = staleDetail(o)
		if o.Ended == fsmpb.Reason_REASON_SUPERSEDED {
			p.Lease, p.Holder, p.LastToken = o.Name, new(o.Holder), new(o.LastToken)
		}
	case wire.CodeTokenNotIssued:
		p.Token, p.Watermark = o.Token, new(o.Watermark)
		p.Detail = fmt.Sprintf("no lease was ever granted with token %d; nothing was changed", o.Token)
	case wire.CodeWrongLease:
		p.Reason, p.Token, p.Key, p.Lease = "", o.Token, o.Key, o.Name
		p.Detail = "the key belongs to lease " + o.Name + ": only a token of that lease can change it"
		if o.Name == "" { // withoutLease may have hidden the lease
			p.Detail = "the key, or the token, belongs to another lease"
		}
	case wire.CodeKeyReused:
		p.Detail = "another request has used this Idempotency-Key: make a new one for this request"
	case wire.CodeNotFound:
		p.Detail = "the key " + o.Key + " does not exist"
	case wire.CodeVersionMismatch:
		p.Version = new(o.Version)
		p.Detail = "the key has version " + strconv.FormatUint(o.Version, 10)
		if o.Version == 0 {
			p.Detail = "the key does not exist"
		}
	}
	// If one operation of a transaction caused the refusal, say which.
	if isTxn && code.OfOperation() {
		p.OpIndex = new(int(o.OpIndex))
	}
	return p
}

// sameAnswer is appended to a refusal that a retry can't change. It does not mention the idempotency key, because the
// user of a client library may not know that the library sends one.
const sameAnswer = "; a repeat of this request gets the same answer"

// describeHeld fills in a lease_held refusal with what keeps the acquire from getting the lease: a grace, a holder, or
// earlier waiters.
func describeHeld(p *problem.Error, o *fsmpb.Outcome, waited time.Duration) {
	p.QueueLength, p.WaitedMS = new(o.QueueLength), new(document.Milliseconds(waited))
	switch {
	case o.GraceMs > 0:
		p.GraceMS = new(o.GraceMs)
		p.Detail = "nobody holds it, but its last holder may still be at work for " + readableDuration(o.GraceMs)
	case o.Token > 0:
		p.Holder, p.HolderToken, p.ExpiresInMS = new(o.Holder), o.Token, new(o.ExpiresInMs)
		p.Detail = fmt.Sprintf("%s holds it with token %d for another %s, unless it renews", o.Holder, o.Token, readableDuration(o.ExpiresInMs))
	default:
		p.Detail = "others wait for it and come first"
	}
	// For a retry, the refusal may have been decided long ago, but the outcome has the times that are left now. If
	// neither the grace nor the holder has any time left, the lease may be free by now, so use the past tense.
	if o.Attempt > 1 && o.GraceMs == 0 && o.ExpiresInMs == 0 {
		p.Detail = "it was not free when this request was decided" + sameAnswer
		if o.Token > 0 {
			p.Detail = fmt.Sprintf("%s held it with token %d when this request was decided%s", o.Holder, o.Token, sameAnswer)
		}
	}
}

// withoutLease returns a copy of a refused outcome without its information about a lease, for a caller that may not
// know of that lease.
func withoutLease(o *fsmpb.Outcome) *fsmpb.Outcome {
	o = proto.CloneOf(o)
	o.Name, o.Holder, o.Ended = "", "", fsmpb.Reason_REASON_NONE
	// The reason wrong_lease would reveal that the token belongs to another lease, so say only that it has ended.
	if o.Reason == fsmpb.Reason_REASON_WRONG_LEASE && o.Code == fsmpb.Code_CODE_LEASE_LOST {
		o.Reason = fsmpb.Reason_REASON_ENDED
	}
	return o
}

// belongsElsewhere returns the detail for a token that belongs to another lease than the one that the request named.
func belongsElsewhere(o *fsmpb.Outcome, named string) string {
	return fmt.Sprintf("token %d belongs to lease %s, not to %s", o.Token, o.Name, named)
}

// readableDuration formats milliseconds as a human-readable duration. Above ten seconds, it rounds to whole seconds.
func readableDuration(ms uint64) string {
	d := time.Duration(ms) * time.Millisecond
	if d > 10*time.Second {
		d = d.Round(time.Second)
	}
	return d.String()
}

// fromBeforeJump explains the reason "restored". The state does not record why its index has jumped.
const fromBeforeJump = "it is from before this cluster was founded, restored or recovered"

// lostDetail returns the detail of a lease_lost refusal. name is the lease that the request named.
func lostDetail(o *fsmpb.Outcome, name string) string {
	switch o.Reason {
	case fsmpb.Reason_REASON_EXPIRED:
		return "its time was up"
	case fsmpb.Reason_REASON_RELEASED:
		return "it was released"
	case fsmpb.Reason_REASON_SUPERSEDED:
		return fmt.Sprintf("the lease has a newer token, %d", o.LastToken)
	case fsmpb.Reason_REASON_RESTORED:
		return fromBeforeJump
	case fsmpb.Reason_REASON_WRONG_LEASE:
		return belongsElsewhere(o, name)
	}
	return fmt.Sprintf("token %d is not on record: its lease ended too long ago, or it never was a token", o.Token)
}

// staleDetail returns the detail of a stale_token refusal: why the token can't write, as exactly as the state machine
// knows.
func staleDetail(o *fsmpb.Outcome) string {
	stale := fmt.Sprintf("token %d is stale: ", o.Token)
	switch o.Reason {
	case fsmpb.Reason_REASON_BELOW_WATERMARK:
		if o.Watermark <= o.Token { // under a shared lease, the oldest holder's token is compared with the watermark
			return fmt.Sprintf("%sits lease has an older holder, whose token is below the key's watermark, %d", stale, o.Watermark)
		}
		return fmt.Sprintf("%sa newer one has touched the key, whose watermark is %d", stale, o.Watermark)
	case fsmpb.Reason_REASON_NOT_HELD: // the write needs a live lease, as in guard mode "held"
		return stale + "its time is up, and this write needs a lease that is still held"
	}
	switch o.Ended {
	case fsmpb.Reason_REASON_SUPERSEDED:
		return fmt.Sprintf("%slease %s was granted to %s with token %d", stale, o.Name, o.Holder, o.LastToken)
	case fsmpb.Reason_REASON_RELEASED:
		return stale + "it was released"
	case fsmpb.Reason_REASON_EXPIRED:
		return stale + "its time is up"
	case fsmpb.Reason_REASON_RESTORED:
		return stale + fromBeforeJump
	}
	return fmt.Sprintf("token %d is not on record: it was released, ended too long ago, or never was a token", o.Token)
}
