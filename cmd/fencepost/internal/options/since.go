package options

import (
	"errors"
	"time"

	"github.com/spf13/pflag"

	"fencepost/httpapi/wire"
)

// Since adds a flag for a time in the past, which the user gives as a time or as a duration before now.
func Since(f *pflag.FlagSet, to *time.Time, name, usage string) {
	const hideDefault = true
	addFlag(f, sinceValue{to}, hideDefault, name, usage+`: a duration such as 12h, or a local time such as "2026-12-24 22:00"`)
}

type sinceValue struct{ to *time.Time }

func (v sinceValue) Set(s string) error {
	now := time.Now()
	t, err := wire.ParseSince(s, now)
	switch {
	case err != nil:
		return err
	case t.After(now.Add(time.Minute)): // allow a minute, because a time copied from the cluster may be ahead of this clock
		return errors.New("that is in the future")
	}
	*v.to = time.UnixMilli(max(t.UnixMilli(), 0)) // a time before 1970 becomes the Unix epoch
	return nil
}

func (v sinceValue) String() string { return v.to.Format(time.RFC3339) }
func (v sinceValue) Type() string   { return "time" }
