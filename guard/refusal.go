package guard

import (
	"errors"
	"strings"

	"fencepost/internal/fencing"
)

var (
	// ErrTokenRequired means that a transaction has changed a protected table without guarding its resource.
	// [Refusal] returns it.
	ErrTokenRequired = errors.New("the transaction has not guarded the protected table")
	// ErrSetup matches the errors of [DB.Bind] and its handle that a retry can't cure: the guard is not installed,
	// a resource belongs to another lease, or a protected table is not among the resources. The lease is not lost.
	ErrSetup = fencing.ErrSetup
)

// Refusal tells whether the guard has refused a statement. It takes the error of any driver or ORM,
// and returns [ErrStale], [ErrWrongLease], [ErrTokenRequired], or nil for any other error.
//
// It looks through wrapped errors for the SQLSTATE, so it is not misled by a message that quotes your data.
// It knows go-sql-driver/mysql, Bun's pgdriver, modernc.org/sqlite, mattn/go-sqlite3,
// and every error with a method SQLState, such as those of pgx and lib/pq.
func Refusal(err error) error { return fencing.Find(err, ownRefusal) }

// ownRefusal is like Refusal, but inspects only err itself, and not the errors that it wraps.
func ownRefusal(err error) error {
	state := fencing.OwnSQLState(err)
	switch {
	case err == ErrStale || state == fencing.StaleToken || sqliteRaised(err, "stale_token: "):
		return ErrStale
	case err == ErrWrongLease || state == fencing.WrongLease || sqliteRaised(err, "wrong_lease: "):
		return ErrWrongLease
	case err == ErrTokenRequired || state == fencing.TokenRequired:
		return ErrTokenRequired
	}
	return nil
}

// sqliteRaised reports whether err was raised by a SQLite trigger and contains message. SQLite has no SQLSTATE.
// mattn/go-sqlite3 has the error code in a field, and modernc.org/sqlite in a method.
func sqliteRaised(err error, message string) bool {
	const constraintTrigger = 1811 // SQLITE_CONSTRAINT_TRIGGER
	code, _ := fencing.Field[int](err, "ExtendedCode")
	if coded, ok := err.(interface{ Code() int }); ok {
		code = coded.Code()
	}
	return code == constraintTrigger && strings.Contains(err.Error(), message)
}
