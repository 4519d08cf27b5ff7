package httpapi

import (
	"errors"
	"net/http"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file refuses requests from a misconfigured Terraform backend. Terraform lets its user choose the HTTP method
// of each call, and GitLab's templates choose POST to lock and DELETE to unlock. Here, those methods save and delete
// the Terraform state, so such a request must not be served.

// useDefaultMethods is the advice for every wrong method.
const useDefaultMethods = "leave unlock_method (TF_HTTP_UNLOCK_METHOD), lock_method (TF_HTTP_LOCK_METHOD) and update_method (TF_HTTP_UPDATE_METHOD) unset"

// checkTerraformMethod refuses a method that the backend's paths (/tf/...) don't offer. It also refuses a GET, HEAD or
// DELETE that is really a lock, an unlock or an upload.
//
// It recognizes such a request by the header Content-MD5. Terraform sends that with every lock, unlock and upload, and
// never with a download or a deletion. Looking only for a body would miss 'terraform force-unlock', which sends none.
//
// OpenTofu 1.9's force-unlock sends neither a body nor that header, and so could look like a deletion. That is why a
// real deletion must also say in its query what to delete.
func checkTerraformMethod(r *http.Request) error {
	hasChecksum := len(r.Header["Content-Md5"]) > 0
	var why string
	switch r.Method {
	case http.MethodPost, methodLock, methodUnlock:
		return nil
	case http.MethodGet, http.MethodHead:
		if !hasChecksum {
			return nil
		}
		why = r.Method + " only reads a state, but this request has Content-MD5, like a lock, an unlock or an upload of Terraform"
	case http.MethodDelete:
		query := r.URL.Query()
		switch {
		case query.Get("all") != "true" && query.Get("earlier") != "true":
			return problem.New(wire.CodeMethod, "nothing was deleted: to delete this state and its earlier ones, add ?all=true, or ?earlier=true to keep the newest. "+
				"If this request was meant to unlock, "+useDefaultMethods)
		case !hasChecksum && r.ContentLength <= 0: // a real deletion
			return nil
		}
		why = "nothing was deleted: DELETE deletes a state, but this request has a body or Content-MD5, like an unlock of Terraform"
	default:
		why = "a state is saved with POST, locked with LOCK and unlocked with UNLOCK"
	}
	return problem.New(wire.CodeMethod, why+": "+useDefaultMethods)
}

// missingLockID returns the refusal of a POST without the query parameter ID, which names the lock that the client
// holds. Such a request is either an upload without locking, or a lock or unlock with the wrong method.
func missingLockID() error {
	return problem.New(wire.CodeTokenRequired,
		"a state can only be saved under its lock: set lock_address and do without -lock=false. If this request was meant to lock or unlock, "+useDefaultMethods)
}

// wrongTerraformSetting reports whether err is a refusal from checkTerraformMethod or missingLockID.
func wrongTerraformSetting(x *exchange, err error) bool {
	p, ok := errors.AsType[*problem.Error](err)
	// x.terraform is true for the backend's paths.
	return ok && x.terraform && (p.Code == wire.CodeMethod || p.Code == wire.CodeTokenRequired)
}

// refuseTerraformSetting answers a misconfigured backend with err. It also logs err, because Terraform shows its user
// only the status.
func (h *Handler) refuseTerraformSetting(x *exchange, err error) {
	if h.settingWarnings.Allow() { // rate-limited, because even unauthenticated clients can get here
		h.log.Warn("a Terraform backend is configured wrongly", "from", x.caller.From, "request_id", x.id, "error", err)
	}
	h.refuseUnreadState(x, err)
}
