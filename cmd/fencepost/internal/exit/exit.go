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

// UsageError marks err as the user's mistake in the command line, the environment or the configuration file. Such an
// error has the exit code Usage. UsageError returns nil if err is nil.
func UsageError(err error) error {
	if err == nil {
		return nil
	}
	return &codeError{code: Usage, err: err, pointsToHelp: true}
}

// A codeError is an error with an explicit exit code.
type codeError struct {
	code         int
	err          error // nil if the program is to exit without a message
	pointsToHelp bool  // the advice is to see --help
}

func (e *codeError) Error() string {
	if e.err == nil {
		return "exit status " + strconv.Itoa(e.code)
	}
	return e.err.Error()
}

func (e *codeError) Unwrap() error { return e.err }

// With returns an error that wraps err and has the given exit code. If err is nil, the result is still an error, and
// the program exits with that code without printing a message.
func With(code int, err error) error { return &codeError{code: code, err: err} }

// Code returns the exit code for a subcommand's error, which may be nil.
func Code(err error) int {
	var explicit *codeError   // the program has chosen the code
	var refusal *client.Error // the cluster has answered no
	switch {
	case err == nil:
		return Done
	case errors.As(err, &explicit):
		return explicit.code
	case errors.As(err, &refusal) && refusal.Code == wire.CodeInvalidRequest:
		return Usage
	case errors.Is(err, client.ErrUnknown):
		return Unknown
	case errors.Is(err, client.ErrUnavailable):
		return Unavailable
	}
	return Refused
}
