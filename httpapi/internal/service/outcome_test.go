package service

import (
	"testing"

	"fencepost/fsm/fsmpb"
)

// Every code that an entry can decide has its answer, and the reverse: a code
// that is added to the log's schema without one fails here.
func TestEveryOutcomeHasItsAnswer(t *testing.T) {
	want := map[fsmpb.Code]struct {
		status int
		code   string
	}{
		fsmpb.Code_CODE_OK:               {200, ""},
		fsmpb.Code_CODE_INVALID_REQUEST:  {400, "invalid_request"},
		fsmpb.Code_CODE_FORBIDDEN:        {403, "forbidden"},
		fsmpb.Code_CODE_LEASE_HELD:       {409, "lease_held"},
		fsmpb.Code_CODE_LEASE_LOST:       {409, "lease_lost"},
		fsmpb.Code_CODE_STALE_TOKEN:      {412, "stale_token"},
		fsmpb.Code_CODE_WRONG_LEASE:      {412, "wrong_lease"},
		fsmpb.Code_CODE_VERSION_MISMATCH: {412, "version_mismatch"},
		fsmpb.Code_CODE_TOKEN_NOT_ISSUED: {422, "token_not_issued"},
		fsmpb.Code_CODE_KEY_REUSED:       {422, "key_reused"},
		fsmpb.Code_CODE_KEY_EXPIRED:      {410, "key_expired"},
		fsmpb.Code_CODE_NOT_FOUND:        {404, "not_found"},
		fsmpb.Code_CODE_QUEUED:           {500, "internal"}, // the node waits, and never answers it
		fsmpb.Code_CODE_CANCELLED:        {409, "cancelled"},
		fsmpb.Code_CODE_SLOTS_DIFFER:     {409, "slots_differ"},
	}
	for n := range fsmpb.Code_name {
		w, ok := want[fsmpb.Code(n)]
		if !ok {
			t.Errorf("%v has no row here", fsmpb.Code(n))
			continue
		}
		code := codeOf(fsmpb.Code(n))
		if string(code) != w.code {
			t.Errorf("%v: got code %q, want %q", fsmpb.Code(n), code, w.code)
		}
		if status, title := code.HTTP(); code != "" && (status != w.status || title == "") {
			t.Errorf("%v: got %d %q, want %d", code, status, title, w.status)
		}
	}
	seen := map[string]bool{}
	for n := range fsmpb.Reason_name {
		name := ReasonOf(fsmpb.Reason(n))
		if (name == "") != (fsmpb.Reason(n) == fsmpb.Reason_REASON_NONE) || seen[name] {
			t.Errorf("%v: got reason %q", fsmpb.Reason(n), name)
		}
		seen[name] = true
	}
}
