package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// terraformCalls describes the calls with which Terraform stores and locks its state.
func terraformCalls() []Call {
	lock := wire.TerraformLock{ID: "0b2d5a3e-5f0c-4f0e-9a51-8c1f3f6f2f11", Operation: "OperationTypeApply", Who: "alice@laptop"}
	return []Call{
		{
			Method:      http.MethodGet,
			Path:        "/tf/{name}",
			ID:          "getState",
			Tag:         "Terraform",
			Summary:     "Read a state",
			Description: "For the backend http of Terraform and OpenTofu. With Accept-Encoding: gzip, it may come compressed.",
			Answer:      ContentTypeJSON,
			Problems:    []wire.Code{wire.CodeNotFound},
		},
		{
			Method:      http.MethodPost,
			Path:        "/tf/{name}",
			ID:          "putState",
			Tag:         "Terraform",
			Summary:     "Save a state under its lock",
			Description: "Up to 43 MiB, which fits an encrypted state of 32 MiB. The body is stored as it is, whether it is JSON or not, but must not be empty, only white space, or null. A repetition succeeds without effect. 409 lease_lost: the lock has ended, and the state was not saved.",
			Request:     ContentTypeJSON,
			Answer:      wire.Put{Key: "tf/network/0", Version: 57, Watermark: 41},
			Problems:    append([]wire.Code{wire.CodeLeaseLost}, writeProblems()...),
		},
		{
			Method:      http.MethodDelete,
			Path:        "/tf/{name}",
			ID:          "deleteState",
			Tag:         "Terraform",
			Summary:     "Delete a state and its earlier ones",
			Description: "It needs either all=true or earlier=true. Without ID, it takes the lock for a moment, and needs permission to acquire. 409 lease_held: somebody has the lock. 405: the request has neither parameter, or has a body or Content-MD5. It may be an unlock by Terraform with unlock_method set to DELETE.",
			Answer:      wire.Deleted{Key: "tf/network", Deleted: true, Watermark: 41},
			Problems:    append([]wire.Code{wire.CodeLeaseHeld, wire.CodeLeaseLost, wire.CodeSlotsDiffer}, writeProblems()...),
		},
		{
			Method:      MethodLock,
			Path:        "/tf/{name}",
			ID:          "lockState",
			Tag:         "Terraform",
			Summary:     "Lock a state",
			Description: "The lock is the lease tf/{name}. If somebody else has it, the answer is 423, with that holder's lock. Repeated with the same ID it succeeds while the lock lasts. If the body has an RFC 3339 time in Created, as Terraform sends, the same body gets 423 for ten minutes after the lock has ended. Any other body locks again.",
			Request:     lock,
			Answer:      lock,
			Problems:    []wire.Code{wire.CodeSlotsDiffer, wire.CodeQuotaReached},
		},
		{
			Method:      MethodUnlock,
			Path:        "/tf/{name}",
			ID:          "unlockState",
			Tag:         "Terraform",
			Summary:     "Unlock a state",
			Description: "Without a body, it ends the lock whoever has it. That is what terraform force-unlock sends. lease_held: a lock from before a restore blocks the state, which only POST /v1/unblock ends.",
			Request:     lock,
			Answer:      wire.Released{Released: true},
			Problems:    []wire.Code{wire.CodeLeaseLost, wire.CodeLeaseHeld},
		},
	}
}
