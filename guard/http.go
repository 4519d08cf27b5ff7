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
	Base http.RoundTripper // sends the requests; nil means http.DefaultTransport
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

// Require returns a handler that calls next only for requests that carry a token. next gets the token with
// [FromContext]. A request without a token gets status 428.
//
// Require does not compare the token with a watermark. next must do that with [DB.Do], in the transaction that makes
// the change, and answer a refusal with [WriteError]. A fencing token is not a credential: authenticate the client
// first.
func Require(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t := Token{Lease: r.Header.Get(headerLease)}
		text := strings.Join(r.Header.Values(headerToken), ", ") // joined, so that repeated headers fail to parse
		if text == "" {
			writeProblem(w, problem{Status: http.StatusPreconditionRequired, Code: "token_required", Title: "a change needs the headers " + headerToken + " and " + headerLease})
			return
		}
		var err error
		// The token must be a number from 1 to 2^63-1, and come with exactly one valid lease name.
		if t.Number, err = strconv.ParseUint(text, 10, 63); err != nil || t.validate() != nil || len(r.Header.Values(headerLease)) > 1 {
			writeProblem(w, problem{Status: http.StatusBadRequest, Code: "invalid_request", Title: headerToken + " must be a number, and " + headerLease + " the name of its lease"})
			return
		}
		next.ServeHTTP(w, r.WithContext(WithToken(r.Context(), t)))
	})
}

// A problem is the JSON body of an error answer.
type problem struct {
	Title     string `json:"title"`
	Status    int    `json:"status"`
	Code      string `json:"code"`
	Detail    string `json:"detail,omitempty"`
	Watermark uint64 `json:"watermark,omitempty"`
	Lease     string `json:"lease,omitempty"`
}

// WriteError answers a request whose change has failed. If err is a *RefusedError, the status is 412, and the body
// has the resource's watermark. For any other error, the status is 500.
func WriteError(w http.ResponseWriter, err error) {
	var refused *RefusedError
	if !errors.As(err, &refused) {
		writeProblem(w, problem{Status: http.StatusInternalServerError, Code: "internal", Title: "the change failed"})
		return
	}
	p := problem{
		Status: http.StatusPreconditionFailed, Code: "stale_token", Title: ErrStale.Error(),
		Detail:    strings.TrimPrefix(refused.Error(), refused.Resource+": "), // omit the resource, which may be a path on the server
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
