package guard

import (
	"context"
	"errors"
	"fmt"
	"math"
	"unicode/utf8"
)

// A Token is a fencing token, and the lease that it was issued for.
type Token struct {
	Lease  string `json:"lease"`
	Number uint64 `json:"token"`
}

// Of returns the token of a lease, such as a *client.Lease.
func Of(lease interface {
	Name() string
	Token() uint64
}) Token {
	return Token{Lease: lease.Name(), Number: lease.Token()}
}

func (t Token) String() string { return fmt.Sprintf("token %d of lease %s", t.Number, t.Lease) }

// The reasons for which a resource refuses a token.
var (
	// ErrStale: the resource has accepted a newer token. Stop the work, acquire the lease again,
	// and read before you write.
	ErrStale = errors.New("the token is stale")
	// ErrWrongLease: the resource accepts tokens of another lease only.
	ErrWrongLease = errors.New("the resource belongs to another lease")
)

// A RefusedError reports that a resource did not accept a token. Nothing was changed. With errors.Is, it matches
// ErrStale or ErrWrongLease.
type RefusedError struct {
	Resource string
	Token    Token
	Accepted Token // the resource's watermark; zero if it is unknown
	Reason   error // ErrStale or ErrWrongLease
}

func (e *RefusedError) Error() string {
	s := fmt.Sprintf("%s: %s is refused: %v", e.Resource, e.Token, e.Reason)
	if e.Accepted.Number > 0 {
		s += fmt.Sprintf(" (%s was accepted before)", e.Accepted)
	}
	return s
}

func (e *RefusedError) Unwrap() error { return e.Reason }

// checkToken returns a *RefusedError if a resource with this watermark must refuse t, and otherwise nil.
func checkToken(resource string, watermark, t Token) error {
	refused := &RefusedError{Resource: resource, Token: t, Accepted: watermark}
	switch {
	case watermark.Number == 0: // the resource has no watermark yet
	case watermark.Lease != t.Lease:
		refused.Reason = ErrWrongLease
		return refused
	case watermark.Number > t.Number:
		refused.Reason = ErrStale
		return refused
	}
	return nil
}

// validate fails unless t has a lease name in UTF-8, and a positive number that fits a database's signed 64-bit
// integer.
func (t Token) validate() error {
	if t.Lease == "" || !utf8.ValidString(t.Lease) || t.Number == 0 || t.Number > math.MaxInt64 {
		return fmt.Errorf("token %d of lease %q is not valid", t.Number, t.Lease)
	}
	return nil
}

type tokenContextKey struct{}

// WithToken returns a copy of ctx that carries t. A [Transport] sends that token with a request. On the server,
// [Require] uses WithToken to pass the request's token to its handler.
func WithToken(ctx context.Context, t Token) context.Context {
	return context.WithValue(ctx, tokenContextKey{}, t)
}

// FromContext returns the token that [WithToken] has put into ctx; ok is false if there is none.
func FromContext(ctx context.Context) (t Token, ok bool) {
	t, ok = ctx.Value(tokenContextKey{}).(Token)
	return t, ok
}
