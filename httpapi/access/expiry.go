package access

import (
	"regexp"
	"time"

	"go.yaml.in/yaml/v3"
)

// An expiry is a time as any YAML library writes it. The decoder knows only some of the
// spellings of https://yaml.org/type/timestamp.html, and not those of Python and Ruby.
type expiry struct{ at time.Time }

var timestampParts = regexp.MustCompile(`^(\d{4}-\d\d?-\d\d?)(?:[Tt]|[ \t]+)([\d:.]+)[ \t]*(Z|[-+][\d:]+)?$`)

func (e *expiry) UnmarshalYAML(n *yaml.Node) error {
	refusal := n.Decode(&e.at)
	if refusal == nil {
		return nil
	}
	text := n.Value
	if parts := timestampParts.FindStringSubmatch(text); parts != nil {
		zone := parts[3]
		// YAML's timestamps are in UTC by default. A string without a zone could be in local time.
		if zone == "" && (n.Style == 0 || n.Tag == "!!timestamp") {
			zone = "Z"
		}
		text = parts[1] + "T" + parts[2] + zone
	}
	const clock = "2006-1-2T15:04:05"
	for _, layout := range []string{time.DateOnly, clock + "Z07:00", clock + "Z0700", clock + "Z07"} {
		if at, err := time.Parse(layout, text); err == nil {
			e.at = at
			return nil
		}
	}
	return refusal
}
