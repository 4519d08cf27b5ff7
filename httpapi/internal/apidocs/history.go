package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// historyCalls describes the calls that read past holders and refused writes. Each Answer is an example body. In it, a
// Tenure is one holder's time with the lease, and a Gap is a range of log entries whose history may be incomplete.
func historyCalls() []Call {
	refused := wire.Event{
		Index: 58, Kind: wire.EventRefused, Time: "2026-01-02T03:04:05.678Z", Key: "reports/today", Holder: "worker-2", Token: 17, Lease: "jobs/nightly", Watermark: 41,
		Reason: wire.ReasonNotOnRecord, WriterLease: "jobs/nightly", CurrentHolder: "worker-1", CurrentToken: 41,
	}
	return []Call{
		{
			Method:  http.MethodGet,
			Path:    "/v1/history/{name}",
			ID:      "getHistory",
			Tag:     "History",
			Summary: "Read who held a lease, and its refused writes",
			Description: "The newest holders and refusals, up to limit of each; present holders always. A name that was never used has empty lists. " +
				"The node asked answers once it has caught up with the leader, and fills its gaps from the other nodes. With Fencepost-Route: local it doesn't ask them. " +
				"It needs the permission to read or watch the name. Keys and leases in a refusal that you may not see are left out.",
			Answer: wire.History{
				Name: "jobs/nightly", Refusals: []wire.Event{refused}, Gaps: []wire.Gap{},
				Holders: []wire.Tenure{
					{Holder: "worker-2", Token: 17, State: wire.TenureExpired, Granted: "2026-01-02T03:00:00.120Z", Ended: "2026-01-02T03:04:00.250Z", EndedIndex: 40},
					{Holder: "worker-1", Token: 41, State: wire.TenureHeld, Granted: "2026-01-02T03:04:00.252Z"},
				},
			},
		},
		{
			Method:      http.MethodGet,
			Path:        "/v1/refusals",
			ID:          "listRefusals",
			Tag:         "History",
			Summary:     "List the newest refused writes",
			Description: "A refused write is listed if its key, the lease that owns the key, or the writer's lease begins with prefix. It is answered like the history of a lease.",
			Answer:      wire.Refusals{Refusals: []wire.Event{refused}, Gaps: []wire.Gap{}},
		},
	}
}
