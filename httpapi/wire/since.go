package wire

import (
	"fmt"
	"strings"
	"time"
)

// TimeFormat is how documents have times: RFC 3339 with milliseconds.
const TimeFormat = "2006-01-02T15:04:05.000Z07:00"

// ParseSince reads a time in the past: a duration before now, such as "12h" or "2 days ago", or a date with an
// optional time and zone, such as "2026-12-24 22:00". Without a zone it is in that of now.
func ParseSince(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSpace(text)
	if d, err := ParseDuration(strings.TrimSuffix(strings.TrimPrefix(text, "-"), " ago")); err == nil && d >= 0 {
		return now.Add(-d), nil
	}
	stamp := strings.ToUpper(text)
	if date := len(time.DateOnly); len(stamp) > date && stamp[date] == ' ' {
		stamp = stamp[:date] + "T" + stamp[date+1:]
	}
	stamp = strings.NewReplacer(" UTC", "Z", " +", "+", " -", "-", " ", "+").Replace(stamp) // a query turns + into a space
	for _, clock := range []string{"", "T15:04", "T15:04:05"} {
		for _, zone := range []string{"", "Z07:00", "Z0700", "Z07"} {
			if t, err := time.ParseInLocation(time.DateOnly+clock+zone, stamp, now.Location()); err == nil && (clock != "" || zone == "") {
				return t, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf("%q is neither a duration such as 12h or 2d, nor a time such as 2026-12-24 22:00", text)
}
