package guard

import (
	"errors"
	"fmt"
	"testing"
)

// These have the shape of drivers' errors. scripts/tests/databases tests the real ones.
type (
	stateError  string
	fieldsError map[byte]string
	mysqlError  struct{ SQLState [5]byte }
	sqliteError struct{ ExtendedCode errorNumber }
	errorNumber int
)

func (e stateError) Error() string        { return "stale_token: quoted from the program's data" }
func (e stateError) SQLState() string     { return string(e) }
func (e fieldsError) Error() string       { return "failed" }
func (e fieldsError) Field(k byte) string { return e[k] }
func (e *mysqlError) Error() string       { return "failed" }
func (e sqliteError) Error() string {
	return "wrong_lease: the resource accepts tokens of another lease"
}

func TestRefusalReadsCodesAndNotText(t *testing.T) {
	for i, test := range []struct{ err, want error }{
		{nil, nil},
		{errors.New("stale_token: too old (SQLSTATE LF001)"), nil},
		{stateError("23505"), nil},
		{(*mysqlError)(nil), nil},
		{sqliteError{1}, nil},
		{stateError("LF001"), ErrStale},
		{fieldsError{'C': "LF002"}, ErrWrongLease},
		{sqliteError{1811}, ErrWrongLease},
		{fmt.Errorf("saving: %w", &mysqlError{[5]byte([]byte("LF003"))}), ErrTokenRequired},
		{errors.Join(stateError("57P01"), stateError("LF001")), ErrStale},
		{&RefusedError{Reason: ErrStale}, ErrStale},
	} {
		if got := Refusal(test.err); got != test.want {
			t.Errorf("error %d (%T): got %v, want %v", i, test.err, got, test.want)
		}
	}
}
