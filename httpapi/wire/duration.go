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
	// Add up pairs of a number and a unit.
	var sum time.Duration
	for {
		var number, word string
		number, rest = cutWhile(rest, func(r rune) bool { return r == '.' || '0' <= r && r <= '9' })
		word, rest = cutWhile(rest, unicode.IsLetter)
		unit, factor := durationUnit(word)
		d, err := time.ParseDuration(number + unit)
		// Fail if the number or the unit is invalid, or if sum + d*factor would overflow.
		if err != nil || factor == 0 || d > (math.MaxInt64-sum)/factor {
			return 0, fmt.Errorf("%q is not a duration such as 10s, 1m30s or 1d", text)
		}
		sum += d * factor
		if rest == "" {
			return sum, nil
		}
	}
}

// cutWhile splits s after its leading characters that match. It trims the spaces from the rest.
func cutWhile(s string, match func(rune) bool) (head, rest string) {
	rest = strings.TrimLeftFunc(s, match)
	return s[:len(s)-len(rest)], strings.TrimSpace(rest)
}

// durationUnit translates a word to a unit that time.ParseDuration knows, and a factor: "day" is "h" and 24. The
// factor is 0 if the word is not a unit.
func durationUnit(word string) (unit string, factor time.Duration) {
	if word == "M" || word == "Ms" { // ambiguous: it could mean months or minutes
		return "", 0
	}
	switch word = strings.ToLower(word); word {
	case "ns", "us", "µs", "μs", "ms": // the micro sign and the Greek letter mu look alike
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
