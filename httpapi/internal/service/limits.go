package service

import (
	"cmp"
	"strconv"
	"strings"

	"fencepost/fsm"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// Limits bound what a request may ask for. They are all checked before anything is proposed, so a request that exceeds
// them costs no log entry (P15). Fields that end in MS are in milliseconds.
type Limits struct {
	NameBytes     int // length of the name of a lease or key
	HolderBytes   int // length of a holder's label
	MetadataBytes int // size of a lease's metadata: names and values together
	ValueBytes    int // size of a key's value
	DocumentBytes int // size of a JSON body
	BatchBytes    int // size of the JSON body of a transaction or a batch of renewals
	MinTTLMS      uint64
	MaxTTLMS      uint64
	DefaultTTLMS  uint64
	MaxWaitMS     uint64 // how long an acquire may wait in a lease's queue
	MaxGraceMS    uint64
	TxnOps        int // operations in a transaction
	BatchRenewals int // renewals in one POST /v1/renew
	PageItems     int // items in one page of a list
	DefaultItems  int // items in a page if the request gives no limit
	PageBytes     int // total size of the values or holders in a page; the page ends early at this size
	MirrorItems   int // keys and holders in a mirror
	MirrorBytes   int // total size of their names, values, content types, labels and metadata

	ClientRate int // requests per second from one principal or address; 0 means no limit
	ClientOpen int // watches and waiting requests that one principal or address may have open
}

const (
	// MaxContentType is the maximum length of a stored Content-Type, in bytes.
	MaxContentType = 256
	// notStorable is the detail of the refusal for a Content-Type that is too long or has other characters.
	notStorable = "must be at most 256 bytes of printable ASCII"
)

// CheckName validates the name of a lease or key. field is how the refusal refers to the name. For a misplaced slash
// or a trailing line break, the refusal suggests a corrected name.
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

// CheckLength refuses a string that has more bytes than the limit.
func CheckLength(field, text string, limit int) error {
	if len(text) > limit {
		return problem.TooLong(field, len(text), limit)
	}
	return nil
}

// DefaultLimits returns the limits that the API documents.
func DefaultLimits() Limits {
	return Limits{
		NameBytes: 512, HolderBytes: 256, MetadataBytes: 4 << 10, ValueBytes: 512 << 10, DocumentBytes: 64 << 10, BatchBytes: 1 << 20,
		MinTTLMS: 100, MaxTTLMS: 24 * 60 * 60 * 1000, DefaultTTLMS: 10_000,
		MaxWaitMS: wire.MaxWaitMS, MaxGraceMS: 60_000,
		TxnOps: 128, BatchRenewals: 1000, PageItems: 1000, DefaultItems: 100, PageBytes: 8 << 20,
		MirrorItems: 200_000, MirrorBytes: 64 << 20,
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

// checkToken refuses a fencing token that is missing (0) or too large.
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

// storable reports whether a Content-Type can be stored with a key, and later be returned in a header.
// It must be short enough, and have only printable ASCII characters.
func storable(s string) bool {
	return len(s) <= MaxContentType && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

// CheckHolder validates the label of a holder.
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
