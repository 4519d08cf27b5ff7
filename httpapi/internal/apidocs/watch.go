package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// watchCalls describes the calls that watch events, and that mirror a prefix.
func watchCalls() []Call {
	return []Call{
		{
			Method:  http.MethodGet,
			Path:    "/v1/watch",
			ID:      "watch",
			Tag:     "Watch",
			Summary: "Watch events as they happen",
			Description: "A stream of server-sent events from the node asked, in index order and without a gap. The name of an event is its kind, its data an Event document. " +
				"Only the last event of an entry has an id, its index: after a resume with Last-Event-ID all events of an entry may come again. " +
				"The stream begins with an id, and a quiet one has a bare id every 10 s. To watch what happens after a list, use the Fencepost-Index of its first page + 1 as from. " +
				"A node that has lost the leader, or shuts down, ends its streams: resume at another. " +
				"A watch that was too slow ends with the event compacted, whose data is a Compacted document: list again.",
			Answer:   wire.ContentTypeEvents,
			Problems: []wire.Code{wire.CodeCompacted},
		},
		{
			Method:  http.MethodGet,
			Path:    "/v1/mirror",
			ID:      "mirror",
			Tag:     "Watch",
			Summary: "Keep a live copy of a prefix",
			Description: "A stream of server-sent events from the node asked, with the keys and the holders of leases under the prefix. With kind=kv or kind=lease, it has only those. " +
				"Each event named changes has a Changes document. Apply it to your copy, and use that copy only after an event with last, which also has the index as its id. " +
				"The first such step has everything, and is at least as new as the request. Later ones have what has changed, and may skip states. " +
				"A quiet stream has a bare id every 3 s: your copy is also that index's. " +
				"There is no resuming: after a reconnection, a restore or a long delay, everything comes again. Another node may be a moment behind the last one, so use no copy of the same cluster with a lower index than before. " +
				"A node ends the stream when it loses the leader, falls behind or shuts down, and when you lose a permission. " +
				"If the prefix turns out too large once the stream has begun, it ends with the event refused, whose data is a Problem document.",
			Answer:   wire.ContentTypeEvents,
			Problems: []wire.Code{wire.CodeTooLarge},
		},
	}
}
