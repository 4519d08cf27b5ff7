package wire

import (
	"testing"
	"time"
)

func TestParseSince(t *testing.T) {
	now := time.Date(2026, 1, 2, 12, 0, 0, 0, time.FixedZone("", 3600))
	for want, texts := range map[string][]string{
		"2026-01-01T23:00:00.000Z": {"12h", " 12 hours ago\n", "-12h", "0.5d", "2026-01-02"},
		"2026-01-01T21:00:00.000Z": {
			"2026-01-01 22:00", "2026-01-01T22:00:00", "2026-01-01t21:00:00z", "2026-01-01 21:00:00 UTC", "2026-01-01T23:00:00+02:00",
			"2026-01-01T23:00:00 02:00", "2026-01-01 23:00:00 +0200", "2026-01-01 16:00:00-05",
		},
		"2026-01-01T21:00:00.678Z": {"2026-01-01T21:00:00.678Z"},
		"":                         {"", "12", "--12h", "yesterday", "01/02/2026", "2026-13-01", "2026-01-01 25:00", "1M"},
	} {
		for _, text := range texts {
			got := ""
			if at, err := ParseSince(text, now); err == nil {
				got = at.UTC().Format(TimeFormat)
			}
			if got != want {
				t.Errorf("%q is %q, want %q", text, got, want)
			}
		}
	}
}
