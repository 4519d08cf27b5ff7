package fencing

import (
	"reflect"
	"strings"
)

// This file reads and classifies the SQLSTATE, the five-character code of a database error, without importing any
// driver.

// The SQLSTATEs of the guard's refusals.
const (
	StaleToken    = "LF001" // the resource has accepted a newer token
	WrongLease    = "LF002" // the resource belongs to another lease
	TokenRequired = "LF003" // a valid call of the guard is missing, as before a write to a protected table
)

const (
	serializationFailure  = "40001"
	activeTransaction     = "25001" // the statement can't run inside a transaction, or not this late in it
	readOnlyTransaction   = "25006"
	failedTransaction     = "25P02" // an earlier statement of the transaction has failed
	idleTimeout           = "25P03" // the transaction was idle for too long
	invalidTermination    = "2D000" // a procedure has tried to end the transaction
	insufficientPrivilege = "42501"
)

// Find calls describe on err and then on each error that it wraps, and returns the first result that is not zero.
func Find[T comparable](err error, describe func(error) T) T {
	var zero T
	if err == nil {
		return zero
	}
	if found := describe(err); found != zero {
		return found
	}
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		return Find(wrapper.Unwrap(), describe)
	case interface{ Unwrap() []error }:
		for _, cause := range wrapper.Unwrap() {
			if found := Find(cause, describe); found != zero {
				return found
			}
		}
	}
	return zero
}

// SQLState returns the SQLSTATE of err or of one of its causes, or "" if there is none.
func SQLState(err error) string { return Find(err, OwnSQLState) }

// OwnSQLState returns the SQLSTATE of a driver's error, and does not look at causes.
func OwnSQLState(err error) string {
	switch e := err.(type) {
	case interface{ SQLState() string }: // pgx, lib/pq
		return e.SQLState()
	case interface{ Field(byte) string }: // Bun's pgdriver
		return e.Field('C') // 'C' is the code's field in PostgreSQL's error message
	}
	// The error of go-sql-driver/mysql has no method for it, and we import no driver.
	if state, ok := Field[[5]byte](err, "SQLState"); ok {
		return strings.TrimRight(string(state[:]), "\x00")
	}
	return ""
}

// Field returns an exported field of an error that is a struct, or a pointer to one.
func Field[T any](err error, name string) (value T, ok bool) {
	structure := reflect.Indirect(reflect.ValueOf(err))
	if structure.Kind() != reflect.Struct {
		return value, false
	}
	field, ok := structure.Type().FieldByName(name)
	// The field must exist, belong to the struct itself and not to an embedded one, and convert to T.
	if !ok || len(field.Index) != 1 || !field.Type.ConvertibleTo(reflect.TypeFor[T]()) {
		return value, false
	}
	return structure.Field(field.Index[0]).Convert(reflect.TypeFor[T]()).Interface().(T), true
}

// MayHaveEndedSession reports whether an error may mean that the database session is gone.
// It is false if the server has answered with an ordinary error.
func MayHaveEndedSession(err error) bool {
	state := SQLState(err)
	switch state {
	case "", "25P03", "25P04": // no answer; PostgreSQL's transaction timeouts
		return true
	case "70100", "HY000": // MariaDB and MySQL report a killed connection with these
		return true
	}
	// 57P: PostgreSQL has terminated the session, or is shutting down. 08: a connection error.
	return strings.HasPrefix(state, "57P") || strings.HasPrefix(state, "08")
}

// isRefusal reports whether a SQLSTATE is one of the SQL guard's refusals.
func isRefusal(state string) bool {
	return state == StaleToken || state == WrongLease || state == TokenRequired
}
