package wire

// ContentTypeEvents is the media type of a watch.
const ContentTypeEvents = "text/event-stream"

// HeaderLastEventID resumes a watch after the index that it names.
const HeaderLastEventID = "Last-Event-ID"

// What a watch may be narrowed to.
const (
	WatchLease   = "lease"   // what happens to leases and their queues
	WatchKV      = "kv"      // what happens to guarded keys
	WatchRefused = "refused" // guarded writes that an entry refused
)

// Kinds of events, which are also their names on the stream.
const (
	EventGranted  = "granted"  // a lease was granted
	EventRenewed  = "renewed"  // a lease was extended; only with `renewals=true`
	EventQueued   = "queued"   // somebody waits for a lease
	EventDequeued = "dequeued" // a waiter left the queue without a grant; `reason` is `timeout`, `cancelled` or `restored`
	EventReleased = "released" // a holder gave its lease back, or its acquisition was cancelled
	EventExpired  = "expired"  // the time of a lease ran out
	EventPut      = "put"      // a value was written
	EventDeleted  = "deleted"  // a value was deleted; without a `token` if an admin did it by prefix
	EventFenced   = "fenced"   // the watermark of a key was raised, and its value left alone
	EventMoved    = "moved"    // a key was given to another lease, or opened to all
	EventRefused  = "refused"  // a guarded write was refused, and changed nothing
	EventRestored = "restored" // a backup took the place of all keys, and all leases are over: list again. Every watch gets it
	EventGap      = "gap"      // only with `since`, and first: events up to `index` and `time` are not kept any more
	// EventCompacted is not of an entry: it ends a watch that was too slow. Its data is a Compacted.
	EventCompacted = "compacted"
)

// Event is one thing that an entry did, or refused to do. Its fields say how things are after the
// entry, those that begin with previous how they were before. Fields that are zero or empty are left out.
type Event struct {
	// The index of the log entry.
	Index uint64 `json:"index" jsonschema:"minimum=1"`
	Kind  string `json:"kind" enum:"Event"`
	// When it happened, for people: by the wall clock of the node that led then, which may be wrong.
	Time string `json:"time,omitzero" jsonschema:"format=date-time"`
	// The name of the lease.
	Name string `json:"name,omitzero"`
	// The key that was changed, or whose write was refused.
	Key string `json:"key,omitzero"`
	// Who holds the lease, waits for it, or writes. Nobody after released and expired.
	Holder string `json:"holder,omitzero"`
	// The fencing token of the holder, or of the write.
	Token uint64 `json:"token,omitzero"`
	// Who held the lease before, or wrote the value before.
	PreviousHolder string `json:"previous_holder,omitzero"`
	// The token that held the lease before, or wrote the value before.
	PreviousToken uint64 `json:"previous_token,omitzero"`

	// Place in the queue; granted: absent if the holder did not wait.
	Ticket uint64 `json:"ticket,omitzero"`
	// How many slots the lease has: 1 is an exclusive lease, more a shared one.
	Slots uint64 `json:"slots,omitzero"`
	// How many slots the holder or waiter takes, or has given up.
	Take uint64 `json:"take,omitzero"`
	// granted, renewed: how long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms,omitzero"`
	// expired: for how long nobody is granted the lease.
	GraceMS uint64 `json:"grace_ms,omitzero"`
	// How many wait for the lease.
	QueueLength uint64 `json:"queue_length,omitzero"`
	// The metadata that the holder gave in its acquire.
	Metadata map[string]string `json:"metadata,omitzero"`

	// The lease that the key belongs to; absent: any lease can change it, or there is no such key.
	Lease string `json:"lease,omitzero"`
	// Greatest token that was recorded for the key.
	Watermark uint64 `json:"watermark,omitzero"`
	// The version of the value.
	Version uint64 `json:"version,omitzero"`
	// refused: as in the answer to the write, or its code if it has no reason. dequeued: why.
	Reason string `json:"reason,omitzero"`
	// refused, and deleted by prefix: who asked.
	Principal string `json:"principal,omitzero"`
	// refused: the lease that the token is of, if the node still knows that, or else the one that the write named.
	WriterLease string `json:"writer_lease,omitzero"`
	// refused: who held that lease then, or the key's lease if there is no writer_lease.
	CurrentHolder string `json:"current_holder,omitzero"`
	// refused: the token of current_holder.
	CurrentToken uint64 `json:"current_token,omitzero"`
}

// Compacted is what a watch ends with that was too slow: list again, and watch from there.
type Compacted struct {
	// Always compacted.
	Code Code `json:"code"`
	// The index up to which nothing was missed.
	Reached uint64 `json:"reached"`
	// The first index that can be watched from.
	Oldest uint64 `json:"oldest"`
}
