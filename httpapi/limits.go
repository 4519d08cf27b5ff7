package httpapi

import (
	"strconv"
	"strings"

	"fencepost/fsm"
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

// maxContentType is the most bytes of a stored Content-Type.
const (
	maxContentType = 256
	notStorable    = "must be at most 256 bytes of printable ASCII"
)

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

// checkName says what is wrong with the name of a lease or key, under the field
// that has it.
func (l *Limits) checkName(field, name string) *invalidField {
	err := fsm.CheckName(name, l.NameBytes)
	if err == nil {
		return nil
	}
	detail := err.Error()
	switch {
	case len(name) > l.NameBytes:
		return &invalidField{field, detail}
	case strings.HasPrefix(name, "/"):
		detail = `must not begin with "/"`
	case strings.HasSuffix(name, "/"):
		detail = `must not end with "/"`
	case strings.Contains(name, "//"):
		detail = `must not contain "//"`
	case strings.HasSuffix(name, "\n"), strings.HasSuffix(name, "\r"):
		detail = "must not end with a line break"
	default:
		return &invalidField{field, detail}
	}
	meant := strings.Join(strings.FieldsFunc(strings.TrimSpace(name), func(r rune) bool { return r == '/' }), "/")
	if fsm.CheckName(meant, l.NameBytes) == nil {
		detail += ": did you mean " + strconv.Quote(meant) + "?"
	}
	return &invalidField{field, detail}
}
