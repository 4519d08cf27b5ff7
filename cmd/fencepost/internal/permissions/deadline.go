package permissions

import (
	"errors"
	"strings"
	"time"

	"fencepost/httpapi/wire"
)

// A Deadline is the value of a flag that says when an auth token expires, such as --expires. Time is zero if the flag
// was not given.
type Deadline struct{ Time time.Time }

// Set parses a duration from now, a date, or a time in RFC 3339. It refuses a date or time in the past, which is
// probably a typing error, and one after the year 9999, which RFC 3339 can't express. The duration "0s" means now.
func (d *Deadline) Set(s string) error {
	s, now := strings.TrimSpace(s), time.Now().UTC()
	if duration, err := wire.ParseDuration(s); err == nil && duration >= 0 {
		d.Time = now.Add(duration).Truncate(time.Second)
		if duration > 0 {
			d.Time = d.Time.Add(time.Second) // round up, so that the auth token lasts at least as long as requested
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

// Type returns the placeholder for the flag's value in the help.
func (*Deadline) Type() string { return "when" }

// Timestamp formats t in RFC 3339. It returns "" for the zero time.
func Timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Format(time.RFC3339)
}
