package problem

import (
	"fmt"

	"fencepost/httpapi/wire"
)

// UnknownSize can be passed to TooLarge as the size of something that was not read to its end.
const UnknownSize = -1

// TooLarge refuses a field that has more bytes than the limit, with the code too_large.
func TooLarge(field string, size, limit int64) *Error {
	return &Error{Code: wire.CodeTooLarge, Field: field, LimitBytes: uint64(limit), Detail: field + " " + excess(size, limit, "bytes")}
}

// TooLong refuses a string, such as a name, that has more bytes than the limit. Its code is invalid_request.
func TooLong(field string, size, limit int) error {
	return Invalid(field, excess(int64(size), int64(limit), "bytes"))
}

// TooMany refuses a list that has more elements than the limit. Its code is invalid_request.
func TooMany(field string, count, limit int) error {
	return Invalid(field, excess(int64(count), int64(limit), "elements"))
}

// excess describes how a size exceeds its limit, in words that follow a field's name.
func excess(size, limit int64, unit string) string {
	if size <= limit { // the true size is not known, as with UnknownSize
		return fmt.Sprintf("has more than %d %s, which is the limit", limit, unit)
	}
	return fmt.Sprintf("has %d %s, and the limit is %d", size, unit, limit)
}
