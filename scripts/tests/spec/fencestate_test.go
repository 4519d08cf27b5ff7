//go:build suite

package spec

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A fenceState is State of Fence.tla.
type fenceState struct {
	Record        []tokenRecord
	Newest, Floor int
	Key           map[string]keyRecord
	Blocked       []string
	Backup        []map[string]keyRecord
}

type tokenRecord struct {
	State, Lease string
	Slots, Take  uint64
	Last         int
}

type keyRecord struct {
	Exists, Present bool
	Owner           string
	Watermark, Keep int
}

func (f *fence) Compare(want *fenceState) error {
	err := cmp.Or(
		differs("the newest token", f.exactly(f.state.LastToken()), want.Newest),
		differs("the floor", f.upTo(f.state.Floor()), want.Floor),
		differs("whether there is a backup", f.backup != nil, len(want.Backup) > 0),
		f.compareBlocked(want.Blocked),
	)
	for i, record := range want.Record {
		err = cmp.Or(err, differs("a token", f.tokenRecord(i+1), record))
	}
	for key, record := range want.Key {
		err = cmp.Or(err, differs(key, f.keyRecord(key), record), f.compareValue(key))
		if f.backup != nil && len(want.Backup) > 0 {
			err = cmp.Or(err, differs("a key of the backup", f.savedRecord(key), want.Backup[0][key]))
		}
	}
	return err
}

func differs[T comparable](what string, got, want T) error {
	if got == want {
		return nil
	}
	return fmt.Errorf("%s is %+v, want %+v", what, got, want)
}

// upTo returns the specification's greatest token that is not above a real number.
func (f *fence) upTo(number uint64) int {
	count, _ := slices.BinarySearch(f.tokens, number+1)
	return count
}

// exactly returns the specification's token for a real one, and -1 for a number that is no token.
func (f *fence) exactly(number uint64) int {
	if number != 0 && !slices.Contains(f.tokens, number) {
		return -1
	}
	return f.upTo(number)
}

func (f *fence) tokenRecord(t int) tokenRecord {
	token := f.token(t)
	l, ok := f.state.Lease(f.state.LeaseOf(token))
	if !ok || token <= f.state.RestoreFloor() {
		return tokenRecord{State: "off"}
	}
	record := tokenRecord{State: "expired", Lease: l.Name, Slots: l.Slots, Take: 1, Last: f.exactly(l.LastToken)}
	if i := slices.IndexFunc(l.Holders, func(h *fsm.Holder) bool { return h.Token == token }); i >= 0 {
		record.State, record.Take = "live", l.Holders[i].Take
		if l.Holders[i].DeadlineMS <= f.state.ClockMS() {
			record.State = "due"
		}
	}
	return record
}

func (f *fence) keyRecord(key string) keyRecord {
	k, ok := f.state.Key(keyName(key))
	if !ok {
		return keyRecord{}
	}
	keep := reflect.ValueOf(k).Elem().FieldByName("ownerToken").Uint() // no caller needs it exported
	return keyRecord{Exists: true, Present: k.Present, Owner: k.Lease, Watermark: f.exactly(k.Watermark), Keep: f.exactly(keep)}
}

func (f *fence) savedRecord(key string) keyRecord {
	i := slices.IndexFunc(f.backup.keys, func(k *fsmpb.KeyRecord) bool { return k.Key == keyName(key) })
	if i < 0 {
		return keyRecord{}
	}
	k := f.backup.keys[i]
	return keyRecord{Exists: true, Present: k.Present, Owner: k.Lease, Watermark: f.exactly(k.Watermark), Keep: f.exactly(k.OwnerToken)}
}

// compareValue checks that a key has the value, version and token of its last put, or none of them.
func (f *fence) compareValue(key string) error {
	k, ok := f.state.Key(keyName(key))
	if !ok {
		return nil
	}
	var want put
	var value []byte
	if k.Present {
		want = f.puts[key]
		value = want.value()
	}
	if !bytes.Equal(k.Value, value) {
		return fmt.Errorf("the value of %s is %q, want %q", key, k.Value, value)
	}
	return differs("the last put", put{k.Version, k.Token}, want)
}

func (f *fence) compareBlocked(want []string) error {
	var got []string
	if f.state.RestoreFloor() != 0 {
		blocks, _ := f.state.Blocks("", 100)
		for _, b := range blocks {
			got = append(got, b.Name)
		}
	}
	if len(got) != len(want) || slices.ContainsFunc(want, func(lease string) bool { return !slices.Contains(got, lease) }) {
		return fmt.Errorf("the blocked leases are %q, want %q", got, want)
	}
	return nil
}
