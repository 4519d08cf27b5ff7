// Package exit turns the error of a command into an exit code, a message and advice.
package exit

import (
	"errors"
	"strconv"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// The exit codes that all commands share.
const (
	Done        = 0
	Refused     = 1
	Usage       = 2
	Unavailable = 3
	Unknown     = 4
)

// Help describes the exit codes.
const Help = `Scripts can tell by the exit code what happened:

  0  done
  1  refused, and nothing was changed: the lease is held or lost, the token is
     stale, there is no such key, the request is not allowed; also any failure on
     this side, such as a file that cannot be read
  2  a mistake in the command line, the environment or the configuration file,
     found by the command or by the cluster (invalid_request)
  3  unavailable: no node could do it, and nothing was changed
  4  unknown: it may have happened. Repeat it with the flags that the message
     names: it is applied only once, and you get the outcome

A server exits with 70 if its disk hangs or fails, or if it cannot apply an entry of
its log. 'fencepost lock' exits with the code of its command, or with 75, 76 or 77: see
its help.`

// A mistakenError is a mistake in the command line, environment or file.
type mistakenError struct{ err error }

func (e *mistakenError) Error() string { return e.err.Error() }
func (e *mistakenError) Unwrap() error { return e.err }

// UsageError marks an error as the caller's mistake: exit code 2.
func UsageError(err error) error {
	var m *mistakenError
	if err == nil || errors.As(err, &m) {
		return err
	}
	return &mistakenError{err}
}

// A statusError is an exit code of its own. Without an error there is nothing to
// say.
type statusError struct {
	code int
	err  error
}

func (e *statusError) Error() string {
	if e.err == nil {
		return "exit status " + strconv.Itoa(e.code)
	}
	return e.err.Error()
}

func (e *statusError) Unwrap() error { return e.err }

// With gives an error an exit code of its own. If err is nil, the command ends without a message.
func With(code int, err error) error { return &statusError{code, err} }

// Code is the exit code for the error of a command.
func Code(err error) int {
	var m *mistakenError
	var s *statusError
	var e *client.Error
	switch {
	case err == nil:
		return Done
	case errors.As(err, &s):
		return s.code
	case errors.As(err, &m), errors.As(err, &e) && e.Code == wire.CodeInvalidRequest:
		return Usage
	case errors.Is(err, client.ErrUnknown):
		return Unknown
	case errors.Is(err, client.ErrUnavailable):
		return Unavailable
	}
	return Refused
}
