package wire

// ContentTypeEvents is the media type of a watch.
const ContentTypeEvents = "text/event-stream"

// HeaderLastEventID resumes a watch after the index that it names.
const HeaderLastEventID = "Last-Event-ID"

// Values of a watch's parameter kind, which selects categories of events.
const (
	WatchLease   = "lease"   // what happens to leases and their queues
	WatchKV      = "kv"      // what happens to keys
	WatchRefused = "refused" // guarded writes that were refused when their log entry was applied
)

// Kinds of events. They are also the names of the server-sent events.
const (
	EventGranted  = "granted"  // a lease was granted
	EventRenewed  = "renewed"  // a lease was extended; only with `renewals=true`
	EventQueued   = "queued"   // somebody waits for a lease
	EventDequeued = "dequeued" // a waiter left the queue without a grant; `reason` is `timeout`, `cancelled` or `restored`
	EventReleased = "released" // a holder released its lease, or its acquisition was cancelled
	EventExpired  = "expired"  // a lease expired
	EventPut      = "put"      // a value was written
	EventDeleted  = "deleted"  // a value was deleted; without a `token` if an admin did it by prefix
	EventFenced   = "fenced"   // the watermark of a key was raised, and its value left alone
	EventMoved    = "moved"    // a key was given to another lease, or opened to all
	EventRefused  = "refused"  // a guarded write was refused, and changed nothing
	EventRestored = "restored" // the cluster has started, empty or from a backup. All earlier keys are replaced, and all leases have ended, so list them again. Every watch gets this event
	EventGap      = "gap"      // the events up to `index` and `time` are no longer kept; sent only with `since`, as the first event
	// EventCompacted comes from no log entry: it ends a watch that has fallen too far behind. Its data is a
	// Compacted.
	EventCompacted = "compacted"
)

// Event is one thing that a log entry did, or refused to do. Fields whose names begin with "previous" describe the
// state before the entry, and the others the state after it. Fields that are zero or empty are omitted.
type Event struct {
	// The index of the log entry.
	Index uint64 `json:"index" jsonschema:"minimum=1"`
	Kind  string `json:"kind" enum:"Event"`
	// When it happened, by the wall clock of the node that was the leader then. That clock may be wrong, so use the
	// time only for display.
	Time string `json:"time,omitzero" jsonschema:"format=date-time"`
	// The name of the lease.
	Name string `json:"name,omitzero"`
	// The key that was changed, or whose write was refused.
	Key string `json:"key,omitzero"`
	// The label of the holder, waiter or writer. Absent in the events released and expired.
	Holder string `json:"holder,omitzero"`
	// The fencing token of the holder, or of the write.
	Token uint64 `json:"token,omitzero"`
	// Who held the lease before, or wrote the value before.
	PreviousHolder string `json:"previous_holder,omitzero"`
	// The token that held the lease before, or wrote the value before.
	PreviousToken uint64 `json:"previous_token,omitzero"`

	// The waiter's place in the queue. In the event granted, it is absent if the holder did not wait.
	Ticket uint64 `json:"ticket,omitzero"`
	// How many slots the lease has: 1 is an exclusive lease, more a shared one.
	Slots uint64 `json:"slots,omitzero"`
	// How many slots the holder or waiter takes, or has given up.
	Take uint64 `json:"take,omitzero"`
	// granted, renewed: how long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms,omitzero"`
	// expired: for how long nobody is granted the lease.
	GraceMS uint64 `json:"grace_ms,omitzero"`
	// How many clients wait for the lease.
	QueueLength uint64 `json:"queue_length,omitzero"`
	// The metadata that the holder gave in its acquire.
	Metadata map[string]string `json:"metadata,omitzero"`

	// The lease that owns the key. Absent if the key has no owner, or doesn't exist.
	Lease string `json:"lease,omitzero"`
	// The key's watermark: tokens below it can't change the key.
	Watermark uint64 `json:"watermark,omitzero"`
	// The version of the value.
	Version uint64 `json:"version,omitzero"`
	// refused: the reason in the answer to the write, or that answer's code if it has no reason. dequeued: why the
	// waiter left the queue.
	Reason string `json:"reason,omitzero"`
	// refused, and deleted by prefix: the principal that sent the request.
	Principal string `json:"principal,omitzero"`
	// refused: the lease that the token belongs to if the node still knows it, and otherwise the lease that the write
	// named.
	WriterLease string `json:"writer_lease,omitzero"`
	// refused: who held writer_lease at that time or, if writer_lease is absent, who held the lease that owns the
	// key.
	CurrentHolder string `json:"current_holder,omitzero"`
	// refused: the token of current_holder.
	CurrentToken uint64 `json:"current_token,omitzero"`
}

// Compacted is the last message of a watch that has fallen so far behind that its next events are no longer kept.
// List the leases or keys again, and watch from the index of that list.
type Compacted struct {
	// Always compacted.
	Code Code `json:"code"`
	// The index up to which the watch has delivered all events.
	Reached uint64 `json:"reached"`
	// The lowest index from which a watch can start.
	Oldest uint64 `json:"oldest"`
}
