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

// Flags for numbers and durations are our own. Those of pflag read 020, 0x10 and 1_6 as
// 16, which is the token of another lease, and they take a limit of -1.

// The upper limits of flags that have no other.
const (
	MaxCount = math.MaxInt32        // of leases, waiters and the like
	MaxSpan  = 365 * 24 * time.Hour // what sums of durations have room for
)

// Number adds a flag for a whole number from least to most. Its default is what the
// variable has.
func Number[T int | uint64](f *pflag.FlagSet, to *T, name string, least, most T, usage string) {
	addFlag(f, &Limited[T]{to, least, most, "a whole number in decimal digits", Decimal[T], ""}, *to == 0, name, usage)
}

// Duration is Number for a duration.
func Duration(f *pflag.FlagSet, to *time.Duration, name string, least, most time.Duration, usage string) {
	addFlag(f, &Limited[time.Duration]{to, least, most, "a duration such as 10s, 1m30s or 1d", wire.ParseDuration, ""}, *to == 0, name, usage)
}

// HintOnRefusal adds a hint to the error for a bad value of a flag from Duration.
func HintOnRefusal(f *pflag.FlagSet, name, hint string) {
	f.Lookup(name).Value.(*Limited[time.Duration]).hint = ". " + hint
}

// addFlag adds a flag with the value v. If hideDefault is true, the help shows no default for it.
func addFlag(f *pflag.FlagSet, v pflag.Value, hideDefault bool, name, usage string) {
	flag := f.VarPF(v, name, "", usage)
	if hideDefault {
		flag.DefValue = "" // the help does not show it then
	}
}

// Limited is the value of such a flag.
type Limited[T int | uint64 | time.Duration] struct {
	to          *T
	Least, Most T
	syntax      string // describes the expected syntax in the error for an invalid value
	parse       func(string) (T, error)
	hint        string // follows the error for a bad value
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

// Decimal reads digits, without a sign or leading zeros.
func Decimal[T int | uint64](s string) (T, error) {
	n, err := strconv.ParseUint(s, 10, 63)
	if err == nil && strconv.FormatUint(n, 10) != s {
		err = strconv.ErrSyntax
	}
	return T(n), err
}

// Wait adds a flag for a duration, or "forever".
func Wait(f *pflag.FlagSet, to *time.Duration, name, usage string) {
	wait := &waitValue{Limited[time.Duration]{to, 0, MaxSpan, "forever, or a duration such as 10s", wire.ParseDuration, ""}}
	addFlag(f, wait, *to == 0, name, usage)
}

// waitValue is a duration, or forever.
type waitValue struct{ Limited[time.Duration] }

func (w *waitValue) Set(s string) error {
	if strings.EqualFold(strings.TrimSpace(s), "forever") {
		*w.to = client.Forever
		return nil
	}
	return w.Limited.Set(s)
}
