package permissions

import (
	"errors"
	"strings"
	"time"

	"fencepost/httpapi/wire"
)

// A Deadline is the value of a flag: a time, or a duration from now. Zero: it was not given.
type Deadline struct{ Time time.Time }

// Set refuses a time in the past, which is likely a typing error; "0s" is now.
func (d *Deadline) Set(s string) error {
	s, now := strings.TrimSpace(s), time.Now().UTC()
	if span, err := wire.ParseDuration(s); err == nil && span >= 0 {
		d.Time = now.Add(span).Truncate(time.Second)
		if span > 0 {
			d.Time = d.Time.Add(time.Second) // at least as long as was asked
		}
		return nil
	}
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if at, err := time.Parse(layout, s); err == nil {
			if !at.After(now) || at.UTC().Year() > 9999 {
				return errors.New("must be in the future, and before the year 10000")
			}
			d.Time = at.UTC()
			return nil
		}
	}
	return errors.New("must be a duration such as 12h or 90d, a date such as 2030-01-31 (its start, in UTC), or a time such as 2030-01-31T18:00:00+01:00")
}

func (d *Deadline) String() string { return Timestamp(d.Time) }

// Type is what the help calls the value.
func (*Deadline) Type() string { return "when" }

// Timestamp is a time in RFC 3339, or "" for zero.
func Timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Format(time.RFC3339)
}
