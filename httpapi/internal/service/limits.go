package service

import (
	"cmp"
	"strconv"
	"strings"

	"fencepost/fsm"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// Limits bound what a request may ask for. All are checked before the node sees
// the request, so that one that exceeds them costs no entry (P15).
type Limits struct {
	NameBytes     int // of a lease or key
	HolderBytes   int
	MetadataBytes int // names and values together
	ValueBytes    int
	DocumentBytes int // of a JSON body
	BatchBytes    int // of one with many operations or renewals
	MinTTLMS      uint64
	MaxTTLMS      uint64
	DefaultTTLMS  uint64
	MaxWaitMS     uint64
	MaxGraceMS    uint64
	TxnOps        int
	BatchRenewals int // of POST /v1/renew
	PageItems     int // of a list
	DefaultItems  int // of a list that does not say
	PageBytes     int // of the values in a page, which ends early

	ClientRate int // requests a second of one principal or address; 0: any number
	ClientOpen int // watches and waiting requests of one, at a time
}

// MaxContentType is the most bytes of a stored Content-Type.
const (
	MaxContentType = 256
	notStorable    = "must be at most 256 bytes of printable ASCII"
)

// CheckName says what is wrong with the name of a lease or key, under the field
// that has it.
func (l *Limits) CheckName(field, name string) error {
	err := fsm.CheckName(name, l.NameBytes)
	if err == nil {
		return nil
	}
	detail := err.Error()
	switch {
	case len(name) > l.NameBytes:
		return problem.TooLong(field, len(name), l.NameBytes)
	case strings.HasPrefix(name, "/"):
		detail = `must not begin with "/"`
	case strings.HasSuffix(name, "/"):
		detail = `must not end with "/"`
	case strings.Contains(name, "//"):
		detail = `must not contain "//"`
	case strings.HasSuffix(name, "\n"), strings.HasSuffix(name, "\r"):
		detail = "must not end with a line break"
	default:
		return problem.Invalid(field, detail)
	}
	// Suggest the name without surrounding white space, and without leading, trailing or repeated slashes.
	suggestion := strings.Join(strings.FieldsFunc(strings.TrimSpace(name), func(r rune) bool { return r == '/' }), "/")
	if fsm.CheckName(suggestion, l.NameBytes) == nil {
		detail += ": did you mean " + strconv.Quote(suggestion) + "?"
	}
	return problem.Invalid(field, detail)
}

// CheckLength refuses a text that has more bytes than the limit.
func CheckLength(field, text string, limit int) error {
	if len(text) > limit {
		return problem.TooLong(field, len(text), limit)
	}
	return nil
}

// DefaultLimits are those of the API's contract.
func DefaultLimits() Limits {
	return Limits{
		NameBytes: 512, HolderBytes: 256, MetadataBytes: 4 << 10, ValueBytes: 512 << 10, DocumentBytes: 64 << 10, BatchBytes: 1 << 20,
		MinTTLMS: 100, MaxTTLMS: 24 * 60 * 60 * 1000, DefaultTTLMS: 10_000,
		MaxWaitMS: wire.MaxWaitMS, MaxGraceMS: 60_000,
		TxnOps: 128, BatchRenewals: 1000, PageItems: 1000, DefaultItems: 100, PageBytes: 8 << 20,
		ClientOpen: 5000,
	}
}

// checkRange refuses a number that is not between least and most, inclusive.
func checkRange(field string, n, least, most uint64) error {
	if n >= least && n <= most {
		return nil
	}
	return problem.Invalid(field, "must be from "+strconv.FormatUint(least, 10)+" to "+strconv.FormatUint(most, 10))
}

// checkToken says what is wrong with the token of a request, or that it has none.
func checkToken(field string, token uint64) error {
	if token >= 1 && token <= wire.MaxNumber {
		return nil
	}
	return problem.Invalid(field, "is required: a token is a whole number from 1 to 2^53-1")
}

// orZero returns the value of an optional field, or zero if it is missing.
func orZero[T any](field *T) (value T) {
	if field != nil {
		value = *field
	}
	return value
}

// checkOptionalName is CheckName for a field that may be missing.
func (l *Limits) checkOptionalName(field string, name *string) error {
	if name == nil {
		return nil
	}
	return l.CheckName(field, *name)
}

// checkRenewal checks the token of a renewal, and its TTL if it has one.
func (l *Limits) checkRenewal(token uint64, ttlMS *uint64) error {
	if ttlMS == nil {
		return checkToken("token", token)
	}
	return cmp.Or(checkToken("token", token), checkRange("ttl_ms", *ttlMS, l.MinTTLMS, l.MaxTTLMS))
}

// storable says whether a Content-Type can be kept and given back in a header.
func storable(s string) bool {
	return len(s) <= MaxContentType && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

// CheckHolder says what is wrong with the label of a holder.
func (l *Limits) CheckHolder(field, holder string) error {
	switch {
	case len(holder) > l.HolderBytes:
		return problem.TooLong(field, len(holder), l.HolderBytes)
	case holder == "":
		return problem.Invalid(field, "must have 1 to "+strconv.Itoa(l.HolderBytes)+" bytes")
	case fsm.HasControl(holder):
		return problem.Invalid(field, "must not contain control characters")
	}
	return nil
}
