package wire

import "net/http"

// Code identifies the kind of a Problem. It is part of the API's contract, so programs can branch on it.
type Code string

// The comment behind each code is its entry in the API reference.
const (
	CodeInvalidRequest  Code = "invalid_request"    // a field, header or parameter is wrong; `field` names it
	CodeUnauthenticated Code = "unauthenticated"    // the auth token or client certificate is missing or unknown
	CodeForbidden       Code = "forbidden"          // the caller lacks the permission, or the fencing token is another principal's
	CodeNotFound        Code = "not_found"          // no such lease, key, member or path
	CodeMethod          Code = "method_not_allowed" // the path does not have this method; see the `Allow` header
	CodeLeaseHeld       Code = "lease_held"         // somebody else holds the lease, or it is in its grace period; wait with `wait_ms`
	CodeLeaseLost       Code = "lease_lost"         // the token no longer holds the lease, and `reason` says why; stop working
	CodeCancelled       Code = "cancelled"          // the acquire was cancelled; acquire again with a new Idempotency-Key
	CodeSlotsDiffer     Code = "slots_differ"       // the lease is held with a different number of slots
	CodeQueueFull       Code = "queue_full"         // too many clients are waiting (`--max-queue`, `--max-waiters`); retry later
	CodeNameInUse       Code = "name_in_use"        // a healthy member has the joining node's name or Raft address
	CodeOtherCluster    Code = "other_cluster"      // the backup is from another cluster; restore it with `force`
	CodeUnproven        Code = "unproven_address"   // the member does not answer at its new addresses
	CodeRemoved         Code = "removed"            // the node was removed; it can join again with an empty data directory
	CodeWrongCluster    Code = "wrong_cluster"      // the joining node's data belongs to another cluster
	CodeLosesQuorum     Code = "would_lose_quorum"  // without this member, the healthy voters would not be a majority
	CodeNotEligible     Code = "not_eligible"       // the node cannot lead now; choose a healthy voter
	CodeStaleToken      Code = "stale_token"        // the token can no longer write, and `reason` says why; acquire again, and read before you write
	CodeWrongLease      Code = "wrong_lease"        // the key or the token belongs to another lease, named in `lease`
	CodeVersionMismatch Code = "version_mismatch"   // the key is not at the expected version; read it again
	CodeTooLarge        Code = "too_large"          // the body or a value exceeds `limit_bytes`
	CodeTokenNotIssued  Code = "token_not_issued"   // the cluster never issued this token
	CodeKeyReused       Code = "key_reused"         // a different request has used this Idempotency-Key; use a new one
	CodeKeyExpired      Code = "key_expired"        // the Idempotency-Key that a node or client generated has expired; this attempt changed nothing, but an earlier one may have, so read before you retry with a new key
	CodeTokenRequired   Code = "token_required"     // the write has no fencing token
	CodeQuotaReached    Code = "quota_reached"      // the cluster is at the limit that `detail` names
	CodeTooManyRequests Code = "too_many_requests"  // this client sends too many requests or keeps too many open (`--max-client-rate`, `--max-client-open`), or the node has too many watches (`--max-watchers`), backups or uploads
	CodeCompacted       Code = "compacted"          // the events are no longer kept; list again, or watch from `oldest`
	CodeInternal        Code = "internal"           // an unexpected failure, with details in the server log; the outcome is unknown
	CodeNoLeader        Code = "no_leader"          // no leader can be reached; retry, at any node
	CodeShuttingDown    Code = "shutting_down"      // the node is stopping; retry at another
	CodeOverloaded      Code = "overloaded"         // the node has too much to do; retry after `Retry-After`
	CodeNotReady        Code = "not_ready"          // the node is catching up, or a member must be upgraded first; retry. From /readyz: `detail` says why
	CodeNotLive         Code = "not_live"           // from /livez only: restart the process
	CodeOutcomeUnknown  Code = "outcome_unknown"    // the change may have been applied; retry with the same Idempotency-Key
)

// Reasons why a token was refused, or why a waiter left the queue.
const (
	ReasonExpired    = "expired"     // the lease has expired
	ReasonReleased   = "released"    // the lease was released
	ReasonSuperseded = "superseded"  // the lease has a newer token
	ReasonRestored   = "restored"    // the cluster has since started again, empty or from a backup
	ReasonEnded      = "ended"       // the token is no longer on record
	ReasonWrongLease = "wrong_lease" // the token belongs to another lease

	ReasonBelowWatermark = "below_watermark" // a newer token has raised the key's watermark
	ReasonNewerIssued    = "newer_issued"    // the lease has a newer token
	ReasonNotOnRecord    = "not_on_record"   // the lease ended too long ago, or there never was such a token
	ReasonNotHeld        = "not_held"        // the write needs a lease that is still held

	ReasonTimeout   = "timeout"   // the wait timed out
	ReasonCancelled = "cancelled" // the acquire was cancelled, or its client lost its access or was disconnected for too long
)

// OfOperation reports whether the code can be caused by a single operation of a transaction. The problem then
// identifies that operation in OpIndex.
func (c Code) OfOperation() bool {
	switch c {
	case CodeStaleToken, CodeTokenNotIssued, CodeWrongLease, CodeVersionMismatch, CodeNotFound:
		return true
	}
	return false
}

// HTTP returns the status and the title for a code. This is the only such table. 429 and 503 mean that the request
// was not accepted, and 504 that it may have been applied (P10). An unknown code is an internal error.
func (c Code) HTTP() (status int, title string) {
	switch c {
	case CodeInvalidRequest:
		return http.StatusBadRequest, "The request is not valid"
	case CodeUnauthenticated:
		return http.StatusUnauthorized, "Authentication required"
	case CodeForbidden:
		return http.StatusForbidden, "The caller may not do this"
	case CodeNotFound:
		return http.StatusNotFound, "Not found"
	case CodeMethod:
		return http.StatusMethodNotAllowed, "Method not allowed"
	case CodeLeaseHeld:
		return http.StatusConflict, "Somebody holds the lease"
	case CodeLeaseLost:
		return http.StatusConflict, "The token does not hold the lease"
	case CodeCancelled:
		return http.StatusConflict, "The acquire was cancelled"
	case CodeSlotsDiffer:
		return http.StatusConflict, "The lease has a different number of slots"
	case CodeQueueFull:
		return http.StatusTooManyRequests, "The queue is full"
	case CodeNameInUse:
		return http.StatusConflict, "A healthy member has this name"
	case CodeUnproven:
		return http.StatusConflict, "The member does not answer at these addresses"
	case CodeOtherCluster:
		return http.StatusConflict, "The backup is another cluster's"
	case CodeRemoved:
		return http.StatusConflict, "The node was removed from the cluster"
	case CodeWrongCluster:
		return http.StatusConflict, "The node is of another cluster"
	case CodeLosesQuorum:
		return http.StatusConflict, "The rest could not form a majority of live nodes"
	case CodeNotEligible:
		return http.StatusConflict, "The node cannot lead now"
	case CodeStaleToken:
		return http.StatusPreconditionFailed, "The fence refused the token"
	case CodeWrongLease:
		return http.StatusPreconditionFailed, "Wrong lease"
	case CodeVersionMismatch:
		return http.StatusPreconditionFailed, "The key has another version"
	case CodeTooLarge:
		return http.StatusRequestEntityTooLarge, "The request is too large"
	case CodeTokenNotIssued:
		return http.StatusUnprocessableEntity, "The token was never issued"
	case CodeKeyReused:
		return http.StatusUnprocessableEntity, "The Idempotency-Key belongs to another request"
	case CodeKeyExpired:
		return http.StatusGone, "The Idempotency-Key has expired"
	case CodeTokenRequired:
		return http.StatusPreconditionRequired, "A write needs a token"
	case CodeCompacted:
		return http.StatusGone, "Some events are no longer kept"
	case CodeTooManyRequests:
		return http.StatusTooManyRequests, "Too many requests"
	case CodeQuotaReached:
		return http.StatusTooManyRequests, "A limit was reached"
	case CodeNoLeader:
		return http.StatusServiceUnavailable, "No leader can be reached"
	case CodeShuttingDown:
		return http.StatusServiceUnavailable, "The node is shutting down"
	case CodeOverloaded:
		return http.StatusServiceUnavailable, "The node is overloaded"
	case CodeNotReady:
		return http.StatusServiceUnavailable, "The node is not ready"
	case CodeNotLive:
		return http.StatusServiceUnavailable, "The process should be restarted"
	case CodeOutcomeUnknown:
		return http.StatusGatewayTimeout, "The outcome is unknown: it may have happened"
	}
	return http.StatusInternalServerError, "Internal error"
}
