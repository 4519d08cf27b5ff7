package problem

import (
	"fmt"

	"fencepost/httpapi/wire"
)

// UnknownSize is the size of something that was not read to its end.
const UnknownSize = -1

// TooLarge refuses a field that has more bytes than the limit, with the code too_large.
func TooLarge(field string, size, limit int64) *Error {
	return &Error{Code: wire.CodeTooLarge, Field: field, LimitBytes: uint64(limit), Detail: field + " " + excess(size, limit, "bytes")}
}

// TooLong refuses a text, such as a name, that has more bytes than the limit. Its code is invalid_request.
func TooLong(field string, size, limit int) error {
	return Invalid(field, excess(int64(size), int64(limit), "bytes"))
}

// TooMany refuses a list that has more elements than the limit. Its code is invalid_request.
func TooMany(field string, count, limit int) error {
	return Invalid(field, excess(int64(count), int64(limit), "elements"))
}

func excess(size, limit int64, unit string) string {
	if size <= limit { // such as UnknownSize
		return fmt.Sprintf("has more than %d %s, which is the limit", limit, unit)
	}
	return fmt.Sprintf("has %d %s, and the limit is %d", size, unit, limit)
}
