package httpapi

import (
	"errors"
	"net/http"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// Terraform lets its user choose the HTTP method of each call, and GitLab's templates choose POST and
// DELETE for locking. Those methods mean something else here, so such a request must not be served.

// useDefaultMethods is the advice for every wrong method.
const useDefaultMethods = "leave unlock_method (TF_HTTP_UNLOCK_METHOD), lock_method (TF_HTTP_LOCK_METHOD) and update_method (TF_HTTP_UPDATE_METHOD) unset"

// checkTerraformMethod refuses a method that /tf does not offer, and a lock, an unlock or an upload that
// comes with the method of a download or a deletion.
//
// The unlock of 'terraform force-unlock' has no body. But Terraform sends Content-MD5 with every lock,
// unlock and upload, even an empty one, and never with a download or a deletion.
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
			return problem.New(wire.CodeMethod, "nothing was deleted: to delete all states, add ?all=true, or ?earlier=true to keep the newest. "+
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

// missingLockID is the refusal of a POST that names no lock. Its body may be a state or a lock.
func missingLockID() error {
	return problem.New(wire.CodeTokenRequired,
		"a state can only be saved under its lock: set lock_address and do without -lock=false. If this request was meant to lock or unlock, "+useDefaultMethods)
}

// wrongTerraformSetting says whether a request to /tf was refused by checkTerraformMethod or missingLockID.
func wrongTerraformSetting(x *exchange, err error) bool {
	p, ok := errors.AsType[*problem.Error](err)
	return ok && x.terraform && (p.Code == wire.CodeMethod || p.Code == wire.CodeTokenRequired)
}

// refuseTerraformSetting also logs the refusal, because Terraform prints only its status.
func (h *Handler) refuseTerraformSetting(x *exchange, err error) {
	if h.settingWarnings.Allow() { // the client may not have authenticated
		h.log.Warn("a Terraform backend is configured wrongly", "from", x.caller.From, "request_id", x.id, "error", err)
	}
	h.refuseUnreadState(x, err)
}
