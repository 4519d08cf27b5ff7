package fsm

import (
	"errors"
	"testing"
)

func TestP1_AJumpFromAheadOfTheClockNeedsAbove(t *testing.T) {
	const sinceMS = 7 * 365 * 24 * 3600 * 1000
	const day = 24 * 3600 << 22
	const now = 7 * 365 * day
	for name, tt := range map[string]struct {
		jump  Jump
		index uint64
		want  error
	}{
		"a day ahead":                     {Jump{SinceMS: sinceMS, BackupIndex: now + day}, now + day, nil},
		"a backup further ahead":          {Jump{SinceMS: sinceMS, BackupIndex: now + day + 1}, 5, ErrIndexAhead},
		"a cluster further ahead":         {Jump{SinceMS: sinceMS, BackupIndex: 5}, now + day + 1, ErrIndexAhead},
		"no clock":                        {Jump{BackupIndex: now}, 5, ErrIndexAhead},
		"no clock, and small tokens":      {Jump{BackupIndex: 1 << 30}, 5, nil},
		"above a token of the backup":     {Jump{SinceMS: sinceMS, BackupIndex: 2 * now, Above: 2*now - 1000}, 5, nil},
		"above a token that is far lower": {Jump{SinceMS: sinceMS, BackupIndex: 2 * now, Above: 1}, 5, ErrIndexAhead},
		"beyond the greatest above":       {Jump{SinceMS: sinceMS, BackupIndex: maxAbove + 9*day, Confirmed: true}, 5, ErrIndexAhead},
		"an error of To":                  {Jump{SinceMS: sinceMS, Above: MaxToken}, 5, ErrJumpTooFar},
	} {
		err := tt.jump.Check(tt.index)
		if !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
		if tt.want != ErrIndexAhead {
			continue
		}
		// A log of an older version may have such a jump.
		if _, err := tt.jump.To(tt.index); err != nil {
			t.Errorf("%s: it can't be applied: %v", name, err)
		}
		tt.jump.Above = tt.jump.suggestedAbove(max(tt.index, tt.jump.BackupIndex))
		if err := tt.jump.Check(tt.index); err != nil {
			t.Errorf("%s: with the suggested number: %v", name, err)
		}
	}
}
