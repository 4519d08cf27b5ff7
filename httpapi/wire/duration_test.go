package wire

import (
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "1m30s": 90 * time.Second, "-1s": -time.Second, "10 s": 10 * time.Second, " 10s\r\n": 10 * time.Second,
		"10\u00a0s": 10 * time.Second, "10S": 10 * time.Second, "500 ms": 500 * time.Millisecond, "5 min": 5 * time.Minute,
		"1d": day, "1 Day": day, "1.5d": 36 * time.Hour, "0.1d": 144 * time.Minute, "1d12h": 36 * time.Hour,
		"1 hour 30 minutes": 90 * time.Minute, "2w": 14 * day, "106751d": 106751 * day,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", " ", "10", "d", "1d5", "1d0", "1 0s", "1,5s", "1.2.3d", "1M", "1mo", "1y", "1e3s", "-1d", "1d-1h", "1:30", "１s", "106752d", "106751d 24h", "99999999w",
	} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q: got %v, want an error", text, got)
		}
	}
}
