package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// watchCalls describes the call that watches events.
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
	}
}
