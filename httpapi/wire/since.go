package wire

import (
	"fmt"
	"strings"
	"time"
)

// TimeFormat is the format of times in JSON bodies: RFC 3339 with milliseconds.
const TimeFormat = "2006-01-02T15:04:05.000Z07:00"

// ParseSince parses a time in the past. text is either a duration before now, such as "12h" or "2 days ago", or a
// date with an optional time and zone, such as "2026-12-24 22:00". The default zone is that of the argument now.
func ParseSince(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSpace(text)
	// "12h", "-12h" and "12h ago" all mean the same.
	if d, err := ParseDuration(strings.TrimSuffix(strings.TrimPrefix(text, "-"), " ago")); err == nil && d >= 0 {
		return now.Add(-d), nil
	}
	// Normalize the text towards RFC 3339: a T after the date, and no space before the zone.
	stamp := strings.ToUpper(text)
	if date := len(time.DateOnly); len(stamp) > date && stamp[date] == ' ' {
		stamp = stamp[:date] + "T" + stamp[date+1:]
	}
	// " UTC" becomes "Z", and a space before + or - is dropped. Any other space is taken for the + of a zone, because
	// decoding a URL's query turns + into a space.
	stamp = strings.NewReplacer(" UTC", "Z", " +", "+", " -", "-", " ", "+").Replace(stamp)
	// Try the date with each layout of the time of day and of the zone. Both are optional, but a zone needs a time of day.
	for _, clock := range []string{"", "T15:04", "T15:04:05"} {
		for _, zone := range []string{"", "Z07:00", "Z0700", "Z07"} {
			if t, err := time.ParseInLocation(time.DateOnly+clock+zone, stamp, now.Location()); err == nil && (clock != "" || zone == "") {
				return t, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf("%q is neither a duration such as 12h or 2d, nor a time such as 2026-12-24 22:00", text)
}
