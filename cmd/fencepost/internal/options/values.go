package options

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// This file has our own flag types for numbers and durations, each with a range. pflag's integer flags read 020, 0x10
// and 1_6 all as 16, so a mistyped token could become the token of another lease. They also accept -1 as a limit.

// These are the upper limits for flags that have no natural one.
const (
	MaxCount = math.MaxInt32        // for counts, such as of leases or waiters
	MaxSpan  = 365 * 24 * time.Hour // for durations; small enough that their sums don't overflow
)

// Number adds a flag for a whole number between least and most, inclusive. The flag stores its value in *to, whose
// current value is the default.
func Number[T int | uint64](f *pflag.FlagSet, to *T, name string, least, most T, usage string) {
	v := &Limited[T]{to: to, Least: least, Most: most, syntax: "a whole number in decimal digits", parse: Decimal[T]}
	hideDefault := *to == 0
	addFlag(f, v, hideDefault, name, usage)
}

// Duration is like Number, but for a duration.
func Duration(f *pflag.FlagSet, to *time.Duration, name string, least, most time.Duration, usage string) {
	v := &Limited[time.Duration]{to: to, Least: least, Most: most, syntax: "a duration such as 10s, 1m30s or 1d", parse: wire.ParseDuration}
	hideDefault := *to == 0
	addFlag(f, v, hideDefault, name, usage)
}

// HintOnRefusal sets a hint that is appended to the error for an invalid value. The flag must have been added by the
// function Duration.
func HintOnRefusal(f *pflag.FlagSet, name, hint string) {
	f.Lookup(name).Value.(*Limited[time.Duration]).hint = ". " + hint
}

// addFlag adds a flag with the value v. If hideDefault is true, the help shows no default for it.
func addFlag(f *pflag.FlagSet, v pflag.Value, hideDefault bool, name, usage string) {
	flag := f.VarPF(v, name, "", usage)
	if hideDefault {
		flag.DefValue = ""
	}
}

// Limited is the pflag.Value of a flag that Number or Duration has added. It accepts values from Least to Most.
type Limited[T int | uint64 | time.Duration] struct {
	to          *T
	Least, Most T
	syntax      string // describes the expected syntax in the error for an invalid value
	parse       func(string) (T, error)
	hint        string // is appended to that error
}

func (l *Limited[T]) Set(s string) error {
	if s == "" {
		return errors.New("the value is empty: did the command fail that should print it?")
	}
	v, err := l.parse(strings.TrimRight(s, "\r\n"))
	if err != nil || v < l.Least || v > l.Most {
		return fmt.Errorf("must be %s, from %v to %v%s", l.syntax, l.Least, l.Most, l.hint)
	}
	*l.to = v
	return nil
}

func (l *Limited[T]) String() string { return fmt.Sprint(*l.to) }

func (l *Limited[T]) Type() string {
	if _, ok := any(l.to).(*time.Duration); ok {
		return "duration"
	}
	return "int"
}

// Decimal parses a number that has only decimal digits, without a sign or leading zeros.
func Decimal[T int | uint64](s string) (T, error) {
	n, err := strconv.ParseUint(s, 10, 63) // 63 bits, so that it also fits into an int
	// If the number prints differently, s had leading zeros.
	if err == nil && strconv.FormatUint(n, 10) != s {
		err = strconv.ErrSyntax
	}
	return T(n), err
}

// Wait adds a flag that takes a duration or the word "forever", which it stores as client.Forever.
func Wait(f *pflag.FlagSet, to *time.Duration, name, usage string) {
	wait := &waitValue{Limited[time.Duration]{to: to, Least: 0, Most: MaxSpan, syntax: "forever, or a duration such as 10s", parse: wire.ParseDuration}}
	hideDefault := *to == 0
	addFlag(f, wait, hideDefault, name, usage)
}

// waitValue is the pflag.Value of a flag that Wait has added.
type waitValue struct{ Limited[time.Duration] }

func (w *waitValue) Set(s string) error {
	if strings.EqualFold(strings.TrimSpace(s), "forever") {
		*w.to = client.Forever
		return nil
	}
	return w.Limited.Set(s)
}
