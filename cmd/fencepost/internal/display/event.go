package display

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"fencepost/httpapi/wire"
)

// Time formats an RFC 3339 timestamp from the API in the local time zone. It returns "-" if stamp is empty or
// invalid.
func Time(stamp string) string {
	t, err := time.Parse(time.RFC3339, stamp)
	if err != nil {
		return "-"
	}
	return t.Local().Format(time.DateTime)
}

// refusalTexts maps the reason code of a refused write to an explanation.
var refusalTexts = map[string]string{
	wire.ReasonBelowWatermark: "the key has accepted a newer token",
	wire.ReasonNewerIssued:    "somebody else has acquired the lease since",
	wire.ReasonNotOnRecord:    "the lease had ended",
	wire.ReasonNotHeld:        "the lease is not held any more",
	wire.ReasonWrongLease:     "the key belongs to another lease",

	string(wire.CodeTokenNotIssued): "the token was never issued",
}

// whyRefused explains the refused write that e reports. If another token held the lease then, it names that holder.
func whyRefused(e *wire.Event) string {
	why := cmp.Or(refusalTexts[e.Reason], e.Reason)
	// wrong_lease usually means that another lease owns the key. But if the key has no owner (e.Lease), or the owner
	// is the writer's own lease, the cause is different: the write named a lease to which its token does not belong.
	if e.Reason == wire.ReasonWrongLease && (e.Lease == "" || e.Lease == e.WriterLease) {
		why = "the token is of the wrong lease"
	}
	// e.Holder is the writer's label. If it is unknown, nothing shows that the number in the write ever was a token.
	if e.Reason == wire.ReasonNotOnRecord && e.Holder == "" {
		why = "the token is not on record: its lease had ended, or it never was a token"
	}
	// CurrentToken and CurrentHolder say who held the writer's lease then or, if that is unknown, the key's.
	if e.CurrentToken != 0 && e.CurrentToken != e.Token {
		why += fmt.Sprintf("; %q held lease %s, with token %d", e.CurrentHolder, cmp.Or(e.WriterLease, e.Lease), e.CurrentToken)
	}
	return why
}

// EventDetails returns the details of an event for a line of 'fencepost watch', where they follow the name of the
// lease or key. The result begins with two spaces, or is empty if there are no details.
func EventDetails(e *wire.Event) string {
	var parts []string
	add := func(format string, args ...any) { parts = append(parts, fmt.Sprintf(format, args...)) }
	addIf := func(condition bool, format string, args ...any) {
		if condition {
			add(format, args...)
		}
	}
	switch e.Kind {
	case wire.EventGranted, wire.EventRenewed:
		add("to %q, token %d", e.Holder, e.Token)
		addIf(e.TTLMS > 0, "for %s", Millis(e.TTLMS))
		addIf(e.Slots > 1, "%d of %d slots", e.Take, e.Slots)
		addIf(e.PreviousToken > 0, "before: %q, token %d", e.PreviousHolder, e.PreviousToken)
	case wire.EventReleased, wire.EventExpired:
		// These events name the holder whose lease has ended in PreviousHolder. A lease that a restore has ended
		// still blocks its name for a while, and with ReasonRestored the event reports the end of that block.
		addIf(e.Reason != wire.ReasonRestored, "by %q, token %d", e.PreviousHolder, e.PreviousToken)
		addIf(e.Reason == wire.ReasonRestored, "no longer blocked for %q, token %d, whose lease a restore had ended", e.PreviousHolder, e.PreviousToken)
		addIf(e.GraceMS > 0, "nobody is granted it for %s", Millis(e.GraceMS))
	case wire.EventQueued, wire.EventDequeued:
		add("%q, ticket %d", e.Holder, e.Ticket)
		addIf(e.Reason == wire.ReasonRestored, "because of a restore")
	case wire.EventRestored:
		add("the cluster starts here, empty or from a backup: any earlier keys and leases are gone")
	case wire.EventRefused:
		add("a write with token %d", e.Token)
		addIf(e.Holder != "", "of %q", e.Holder)
		addIf(e.WriterLease != "", "of lease %s", e.WriterLease)
		addIf(e.Principal != "", "by %s", e.Principal)
		add("%s", whyRefused(e))
	case wire.EventMoved:
		addIf(e.Lease != "", "to lease %s", e.Lease)
		addIf(e.Lease == "", "open to all leases")
		add("token %d", e.Token)
	case wire.EventPut, wire.EventDeleted, wire.EventFenced:
		addIf(e.Token > 0, "token %d", e.Token)
		addIf(e.Token == 0, "by prefix") // only an admin's deletion by prefix has no token
		addIf(e.Principal != "", "by %s", e.Principal)
		addIf(e.Version > 0, "version %d", e.Version)
	}
	addIf(e.QueueLength > 0, "%d waiting", e.QueueLength)
	if len(parts) == 0 {
		return ""
	}
	return "  " + strings.Join(parts, ", ")
}
