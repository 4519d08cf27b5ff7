package guard

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
)

// The headers are those of fencepost's own API.
const (
	headerToken = "Fencing-Token"
	headerLease = "Fencing-Lease"
)

// A Transport sends the token of a request's context (WithToken) in the headers Fencing-Token
// and Fencing-Lease. Other requests pass unchanged.
type Transport struct {
	Base http.RoundTripper // nil: http.DefaultTransport
}

func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	base := t.Base
	if base == nil {
		base = http.DefaultTransport
	}
	if token, ok := FromContext(r.Context()); ok {
		r = r.Clone(r.Context())
		r.Header.Set(headerToken, strconv.FormatUint(token.Number, 10))
		r.Header.Set(headerLease, token.Lease)
	}
	return base.RoundTrip(r)
}

// Require calls next for requests with a token, which is in the request's context then
// (FromContext). Others get 428. The token is not compared with anything yet: next does that
// in the transaction that makes the change, with DB.Do, and answers a refusal with WriteError.
// A token is no credential: authenticate the client first.
func Require(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t := Token{Lease: r.Header.Get(headerLease)}
		text := strings.Join(r.Header.Values(headerToken), ", ") // several are no number
		if text == "" {
			writeProblem(w, problem{Status: http.StatusPreconditionRequired, Code: "token_required", Title: "a change needs the headers " + headerToken + " and " + headerLease})
			return
		}
		var err error
		if t.Number, err = strconv.ParseUint(text, 10, 63); err != nil || t.validate() != nil || len(r.Header.Values(headerLease)) > 1 {
			writeProblem(w, problem{Status: http.StatusBadRequest, Code: "invalid_request", Title: headerToken + " must be a number, and " + headerLease + " the name of its lease"})
			return
		}
		next.ServeHTTP(w, r.WithContext(WithToken(r.Context(), t)))
	})
}

type problem struct {
	Title     string `json:"title"`
	Status    int    `json:"status"`
	Code      string `json:"code"`
	Detail    string `json:"detail,omitempty"`
	Watermark uint64 `json:"watermark,omitempty"`
	Lease     string `json:"lease,omitempty"`
}

// WriteError answers a request whose change has failed: 412 if the token was refused, with the
// greatest token that was accepted as watermark, and else 500.
func WriteError(w http.ResponseWriter, err error) {
	var refused *RefusedError
	if !errors.As(err, &refused) {
		writeProblem(w, problem{Status: http.StatusInternalServerError, Code: "internal", Title: "the change failed"})
		return
	}
	p := problem{
		Status: http.StatusPreconditionFailed, Code: "stale_token", Title: ErrStale.Error(),
		Detail:    strings.TrimPrefix(refused.Error(), refused.Resource+": "), // which may be a path on the server
		Watermark: refused.Accepted.Number, Lease: refused.Accepted.Lease,
	}
	if errors.Is(refused, ErrWrongLease) {
		p.Code, p.Title = "wrong_lease", ErrWrongLease.Error()
	}
	writeProblem(w, p)
}

func writeProblem(w http.ResponseWriter, p problem) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // fails if the client has gone
}
