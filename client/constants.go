package client

import "fencepost/httpapi/wire"

// This file repeats constants of the HTTP API (package wire), so that applications need to import only this package.

// A Code is a string, such as "lease_held", that says why the cluster refused a call. Each has a constant, such as [CodeLeaseHeld].
type Code = wire.Code

// The codes of an [Error]. Where a comment names a variable such as [ErrHeld], you can instead test for
// that variable with [errors.Is].
const (
	CodeInvalidRequest  = wire.CodeInvalidRequest  // an argument is invalid; Error.Field names it
	CodeUnauthenticated = wire.CodeUnauthenticated // the bearer token or client certificate is missing or unknown
	CodeForbidden       = wire.CodeForbidden       // the caller lacks the permission, or the fencing token is another user's
	CodeNotFound        = wire.CodeNotFound        // ErrNotFound
	CodeMethod          = wire.CodeMethod          // the path does not support this HTTP method
	CodeLeaseHeld       = wire.CodeLeaseHeld       // ErrHeld
	CodeLeaseLost       = wire.CodeLeaseLost       // ErrLost
	CodeCancelled       = wire.CodeCancelled       // ErrCancelled
	CodeSlotsDiffer     = wire.CodeSlotsDiffer     // ErrSlots
	CodeQueueFull       = wire.CodeQueueFull       // too many are waiting; retry later
	CodeNameInUse       = wire.CodeNameInUse       // a healthy member has the joining node's name or address
	CodeOtherCluster    = wire.CodeOtherCluster    // the backup is of another cluster; see RestoreOptions.Force
	CodeUnproven        = wire.CodeUnproven        // a member that has moved does not answer at its new addresses
	CodeRemoved         = wire.CodeRemoved         // the joining node was removed from the cluster
	CodeWrongCluster    = wire.CodeWrongCluster    // the joining node's data belongs to another cluster
	CodeLosesQuorum     = wire.CodeLosesQuorum     // ErrQuorum
	CodeNotEligible     = wire.CodeNotEligible     // the node can't lead now
	CodeStaleToken      = wire.CodeStaleToken      // ErrStale
	CodeWrongLease      = wire.CodeWrongLease      // ErrWrongLease
	CodeVersionMismatch = wire.CodeVersionMismatch // ErrMismatch
	CodeTooLarge        = wire.CodeTooLarge        // the request or a value is too large
	CodeTokenNotIssued  = wire.CodeTokenNotIssued  // ErrNotIssued
	CodeKeyReused       = wire.CodeKeyReused       // a different request has used this idempotency key
	CodeKeyExpired      = wire.CodeKeyExpired      // ErrUnknown: the idempotency key is too old, so the outcome is forgotten
	CodeTokenRequired   = wire.CodeTokenRequired   // the write has no fencing token
	CodeQuotaReached    = wire.CodeQuotaReached    // the cluster is at the limit that Error.Detail names
	CodeTooManyRequests = wire.CodeTooManyRequests // this client sends too much, or the node has too many watches or backups
	CodeCompacted       = wire.CodeCompacted       // ErrCompacted
)

// The codes that the client retries. You see them only in the Last field of an [OutcomeError] or a [LostError].
const (
	CodeInternal       = wire.CodeInternal       // the node has failed unexpectedly
	CodeNoLeader       = wire.CodeNoLeader       // the node can reach no leader
	CodeShuttingDown   = wire.CodeShuttingDown   // the node is stopping
	CodeOverloaded     = wire.CodeOverloaded     // the node has too much to do
	CodeNotReady       = wire.CodeNotReady       // the node is catching up, or a member must be upgraded first
	CodeNotLive        = wire.CodeNotLive        // the node fails its liveness check, and must be restarted
	CodeOutcomeUnknown = wire.CodeOutcomeUnknown // the node can't tell whether the change was applied
)

// The reasons why a lease is lost, a token is stale, or a waiter has left the queue.
const (
	ReasonExpired        = wire.ReasonExpired        // the lease was not renewed in time
	ReasonReleased       = wire.ReasonReleased       // the lease was released
	ReasonSuperseded     = wire.ReasonSuperseded     // somebody else has acquired the lease
	ReasonRestored       = wire.ReasonRestored       // the cluster has started again, empty or from a backup
	ReasonEnded          = wire.ReasonEnded          // the lease ended too long ago to tell how
	ReasonWrongLease     = wire.ReasonWrongLease     // the token belongs to another lease
	ReasonBelowWatermark = wire.ReasonBelowWatermark // a newer token has written or fenced the key
	ReasonNewerIssued    = wire.ReasonNewerIssued    // the lease has a newer token
	ReasonNotOnRecord    = wire.ReasonNotOnRecord    // the cluster does not remember the token
	ReasonNotHeld        = wire.ReasonNotHeld        // the write has the guard Held, and the lease has ended
	ReasonTimeout        = wire.ReasonTimeout        // the wait timed out
	ReasonCancelled      = wire.ReasonCancelled      // the acquire was cancelled, or its client lost access or disconnected
)

// The operations of a [TxnOp].
const (
	OpPut    = wire.OpPut    // writes a value
	OpDelete = wire.OpDelete // deletes a value
	OpFence  = wire.OpFence  // makes the key refuse older tokens
	OpCheck  = wire.OpCheck  // requires a version, and changes nothing
	OpMove   = wire.OpMove   // gives the key to another lease, or opens it to all
)

// The groups of events that a [Watch] can select with Kinds.
const (
	WatchLease   = wire.WatchLease   // what happens to leases and their queues
	WatchKV      = wire.WatchKV      // what happens to keys
	WatchRefused = wire.WatchRefused // writes that were refused
)

// The kinds of an [Event].
const (
	EventGranted  = wire.EventGranted  // a lease was granted
	EventRenewed  = wire.EventRenewed  // a lease was renewed; only with Watch.Renewals
	EventQueued   = wire.EventQueued   // somebody began to wait for a lease
	EventDequeued = wire.EventDequeued // a waiter left the queue without the lease
	EventReleased = wire.EventReleased // a lease was released, or its acquire was cancelled
	EventExpired  = wire.EventExpired  // a lease was not renewed in time
	EventPut      = wire.EventPut      // a value was written
	EventDeleted  = wire.EventDeleted  // a value was deleted
	EventFenced   = wire.EventFenced   // a key was fenced
	EventMoved    = wire.EventMoved    // a key was given to another lease, or opened to all
	EventRefused  = wire.EventRefused  // a write was refused
	EventRestored = wire.EventRestored // the cluster has started, empty or from a backup: read its keys and leases again
	EventGap      = wire.EventGap      // Watch.Since is too long ago: the events up to this index are no longer kept
)

// The states of a [Tenure], which is the time during which one token held a lease.
const (
	TenureHeld     = wire.TenureHeld     // the token still holds the lease
	TenureReleased = wire.TenureReleased // the holder released the lease, or cancelled its acquire
	TenureForced   = wire.TenureForced   // an admin released the lease
	TenureExpired  = wire.TenureExpired  // the lease was not renewed in time
	TenureRestored = wire.TenureRestored // a restore or recovery ended it
	TenureUnknown  = wire.TenureUnknown  // it ended during a gap in the history
)

// The reasons for a [HistoryGap], which is a period for which [Client.History] may lack records.
const (
	GapNotRecorded = wire.GapNotRecorded // no node that answered has recorded the period
	GapDropped     = wire.GapDropped     // the records were deleted to make room for newer ones
	GapLimit       = wire.GapLimit       // the records are kept, but there are more than the call asked for (Past.Limit)
)

// What is missing in a [HistoryGap].
const (
	MissingHolders  = wire.MissingHolders  // who held the lease
	MissingRefusals = wire.MissingRefusals // which writes were refused
	MissingBoth     = wire.MissingBoth     // holders and refusals
)

// The roles of a [NodeStatus].
const (
	RoleVoter    = wire.RoleVoter    // it counts towards the majority
	RoleNonvoter = wire.RoleNonvoter // it only keeps a copy of the data
)
