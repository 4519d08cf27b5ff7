package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// leaseCalls describes the calls on leases. CodeKeyExpired and CodeKeyReused are about the idempotency key.
func leaseCalls() []Call {
	held := wire.Holder{Holder: "worker-1", Token: 41, TTLMS: 10000, ExpiresInMS: 8211, Renewals: 3, Take: 1}
	lease := wire.Lease{
		Name: "jobs/nightly", Held: true, Holder: "worker-1", Token: 41, TTLMS: 10000, ExpiresInMS: 8211, Renewals: 3,
		LastToken: 41, Slots: 1, Holders: []wire.Holder{held},
	}
	return []Call{
		{
			Method:  http.MethodPost,
			Path:    "/v1/leases/{name}/acquire",
			ID:      "acquire",
			Tag:     "Leases",
			Summary: "Acquire a lease",
			Description: "The token is the index of the entry that granted the lease. So of two acquisitions, also of different leases, the later one has the greater token. " +
				"With wait_ms the request waits in a queue, first come, first served, also across a failover. If the connection breaks, repeat the request with the same Idempotency-Key: it keeps its place. " +
				"A waiter whose client does not come back within 2 s is cancelled. If the lease has already ended when a retry arrives, the retry gets 409 lease_lost.",
			Request: wire.AcquireRequest{Holder: "worker-1", TTLMS: 10000, Metadata: map[string]string{"host": "10.0.0.7"}},
			Answer: wire.Acquired{
				Name: "jobs/nightly", Holder: "worker-1", Token: 41, TTLMS: 10000, ExpiresInMS: 10000, PreviousToken: 17, OldestToken: 41,
				Slots: 1, Take: 1, Metadata: map[string]string{"host": "10.0.0.7"},
			},
			Problems: []wire.Code{wire.CodeLeaseHeld, wire.CodeSlotsDiffer, wire.CodeCancelled, wire.CodeLeaseLost, wire.CodeKeyExpired, wire.CodeKeyReused, wire.CodeQuotaReached, wire.CodeQueueFull},
		},
		{
			Method:      http.MethodPost,
			Path:        "/v1/leases/{name}/renew",
			ID:          "renew",
			Tag:         "Leases",
			Summary:     "Renew a lease",
			Description: "A renewal never shortens a lease. It is safe to retry, so it needs no Idempotency-Key, and the cluster remembers none for it.",
			Request:     wire.RenewRequest{Token: 41},
			Answer:      wire.Renewed{Name: "jobs/nightly", Token: 41, TTLMS: 10000, ExpiresInMS: 10000},
			Problems:    []wire.Code{wire.CodeLeaseLost},
		},
		{
			Method:   http.MethodPost,
			Path:     "/v1/leases/{name}/release",
			ID:       "release",
			Tag:      "Leases",
			Summary:  "Release a lease",
			Request:  wire.ReleaseRequest{Token: 41},
			Answer:   wire.Released{Released: true},
			Problems: []wire.Code{wire.CodeKeyExpired, wire.CodeKeyReused},
		},
		{
			Method:  http.MethodPost,
			Path:    "/v1/leases/{name}/cancel",
			ID:      "cancel",
			Tag:     "Leases",
			Summary: "Cancel an acquire",
			Description: "Send the Idempotency-Key of the acquire that you give up. If it is waiting, it leaves the queue. If it was granted, the lease is released. If it has not arrived yet, it will be refused with cancelled. " +
				"Afterwards, use neither that idempotency key nor the lease. " +
				"An operator can send the ticket of a waiter instead. That wait ends as if it had timed out. If the waiter has got the lease in the meantime, it keeps it.",
			Request:  wire.CancelRequest{Ticket: 57},
			Answer:   wire.Cancelled{Cancelled: true},
			Problems: []wire.Code{wire.CodeKeyExpired, wire.CodeQuotaReached},
		},
		{
			Method:   http.MethodGet,
			Path:     "/v1/leases/{name}",
			ID:       "getLease",
			Tag:      "Leases",
			Summary:  "Read a lease",
			Answer:   lease,
			Problems: []wire.Code{wire.CodeNotFound},
		},
		{
			Method:      http.MethodGet,
			Path:        "/v1/leases",
			ID:          "listLeases",
			Tag:         "Leases",
			Summary:     "List leases in name order",
			Description: "A page ends early if its leases have many holders or much metadata. Only an empty `next` marks the last page.",
			Answer:      wire.Leases{Leases: []wire.Lease{lease}},
		},
		{
			Method:      http.MethodPost,
			Path:        "/v1/renew",
			ID:          "renewMany",
			Tag:         "Leases",
			Summary:     "Renew many leases",
			Description: "Each renewal has its own result, in the order of the request.",
			Request:     wire.RenewManyRequest{Leases: []wire.Renewal{{Name: "a", Token: 41}, {Name: "b", Token: 12}}},
			Answer: wire.RenewedMany{Results: []wire.RenewResult{
				{Name: "a", Token: 41, ExpiresInMS: 10000}, {Name: "b", Token: 12, Code: wire.CodeLeaseLost, Reason: wire.ReasonSuperseded},
			}},
		},
		{
			Method:  http.MethodPost,
			Path:    "/v1/unblock",
			ID:      "unblock",
			Tag:     "Leases",
			Summary: "End the wait after a restore",
			Description: "After a restore or recovery, each lease from before blocks its name until its time and grace would have ended, because its holder may still be at work. " +
				"This ends that wait, and waiters get the lease in order. Make sure that the former holders have stopped. It never ends a lease that was granted since.",
			Problems: []wire.Code{wire.CodeKeyReused},
			Request:  wire.UnblockRequest{Name: "nightly-job"},
			Answer:   wire.Unblocked{Count: 1, Leases: []wire.BlockedLease{{Name: "nightly-job", Holder: "worker-1", BlockedMS: 86_000_000}}},
		},
	}
}
