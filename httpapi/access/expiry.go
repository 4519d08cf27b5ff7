package access

import (
	"regexp"
	"time"

	"go.yaml.in/yaml/v3"
)

// An expiry is the time at which an auth token expires. It can be decoded from any spelling of a timestamp in
// https://yaml.org/type/timestamp.html. Go's YAML decoder knows only some of those, and not the ones that the libraries
// of Python and Ruby write.
type expiry struct{ at time.Time }

// timestampParts splits a timestamp into its date, its time of day, and an optional zone.
var timestampParts = regexp.MustCompile(`^(\d{4}-\d\d?-\d\d?)(?:[Tt]|[ \t]+)([\d:.]+)[ \t]*(Z|[-+][\d:]+)?$`)

// UnmarshalYAML tries the decoder first, and then the other spellings. If all fail, it returns the decoder's error.
func (e *expiry) UnmarshalYAML(n *yaml.Node) error {
	decodeErr := n.Decode(&e.at)
	if decodeErr == nil {
		return nil
	}
	text := n.Value
	if parts := timestampParts.FindStringSubmatch(text); parts != nil {
		zone := parts[3]
		// A value that is unquoted (Style 0) or tagged !!timestamp is a YAML timestamp, which is in UTC by default. A
		// quoted string without a zone could mean local time, so it gets no default, and fails below.
		if zone == "" && (n.Style == 0 || n.Tag == "!!timestamp") {
			zone = "Z"
		}
		text = parts[1] + "T" + parts[2] + zone
	}
	// Try a date alone, and then a date and time with each spelling of the zone: +01:00, +0100 and +01 (or Z).
	const clock = "2006-1-2T15:04:05"
	for _, layout := range []string{time.DateOnly, clock + "Z07:00", clock + "Z0700", clock + "Z07"} {
		if at, err := time.Parse(layout, text); err == nil {
			e.at = at
			return nil
		}
	}
	return decodeErr
}
