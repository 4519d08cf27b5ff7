package wire

import (
	"fmt"
	"math"
	"strings"
	"time"
	"unicode"
)

// ParseDuration reads a duration in a query or a flag. It accepts what [time.ParseDuration] does,
// and also spaces, units in words, days of 24 hours and weeks: "10 s", "1d 12h", "2 weeks".
func ParseDuration(text string) (time.Duration, error) {
	rest := strings.TrimSpace(text)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	var sum time.Duration
	for {
		var number, word string
		number, rest = cutWhile(rest, func(r rune) bool { return r == '.' || '0' <= r && r <= '9' })
		word, rest = cutWhile(rest, unicode.IsLetter)
		unit, times := durationUnit(word)
		d, err := time.ParseDuration(number + unit)
		if err != nil || times == 0 || d > (math.MaxInt64-sum)/times {
			return 0, fmt.Errorf("%q is not a duration such as 10s, 1m30s or 1d", text)
		}
		sum += d * times
		if rest == "" {
			return sum, nil
		}
	}
}

// cutWhile cuts off the leading characters that match, and the spaces after them.
func cutWhile(s string, match func(rune) bool) (head, rest string) {
	rest = strings.TrimLeftFunc(s, match)
	return s[:len(s)-len(rest)], strings.TrimSpace(rest)
}

// durationUnit returns a unit as a multiple of one that package time knows; 0 if it is unknown.
func durationUnit(word string) (unit string, times time.Duration) {
	if word == "M" || word == "Ms" { // months or minutes?
		return "", 0
	}
	switch word = strings.ToLower(word); word {
	case "ns", "us", "µs", "μs", "ms":
		return word, 1
	case "msec", "millisecond", "milliseconds":
		return "ms", 1
	case "s", "sec", "secs", "second", "seconds":
		return "s", 1
	case "m", "min", "mins", "minute", "minutes":
		return "m", 1
	case "h", "hr", "hrs", "hour", "hours":
		return "h", 1
	case "d", "day", "days":
		return "h", 24
	case "w", "week", "weeks":
		return "h", 7 * 24
	}
	return "", 0
}
