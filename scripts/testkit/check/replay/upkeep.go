package replay

import (
	"encoding/json"
	"fmt"
	"net/http"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/model"
)

// Upkeep is the check of an admin's calls.
const Upkeep = "P10, P11 an admin's call is answered as its entry decided, and applied once"

const (
	pathUnblock      = "/v1/unblock"
	pathDeletePrefix = "/v1/delete-prefix"
	pathBackupSaved  = "/v1/snapshot/saved"
)

// upkeep judges unblocking, deletions by prefix, saved backups and forced releases.
type upkeep struct {
	entries map[uint64]upkeepEntry // by index
	forced  map[uint64]bool        // tokens that a forced release has ended

	freed, deleted, saved int
}

type upkeepEntry struct {
	request *fsmpb.Request
	outcome *fsmpb.Outcome
}

func newUpkeep() *upkeep {
	return &upkeep{entries: map[uint64]upkeepEntry{}, forced: map[uint64]bool{}}
}

func (u *upkeep) see(e check.Entry, o *fsmpb.Outcome, events []model.Event) {
	switch op := e.Command.Op.(type) {
	case *fsmpb.Command_Unblock:
		u.entries[e.Index] = upkeepEntry{op.Unblock.Request, o}
		if o.Index == e.Index {
			u.freed += len(o.Unblocked) + int(o.Unblocking.GetCount())
		}
	case *fsmpb.Command_DeletePrefix:
		u.entries[e.Index] = upkeepEntry{op.DeletePrefix.Request, o}
		u.deleted += len(events)
	case *fsmpb.Command_BackupSaved:
		u.entries[e.Index] = upkeepEntry{op.BackupSaved.Request, o}
		u.saved++
	case *fsmpb.Command_Release:
		if op.Release.Forced && o.Released {
			u.forced[op.Release.Token] = true
		}
	}
}

func (u *upkeep) judge(all []*asked) *check.Verdict {
	v := &check.Verdict{Name: Upkeep}
	first := map[[2]string]*asked{} // by path and key
	retries := 0
	for _, a := range all {
		if a.Status != http.StatusOK || !u.isRemembered(a, v) || a.key == "" {
			continue
		}
		id := [2]string{a.Path, a.key}
		earlier := first[id]
		if earlier == nil {
			first[id] = a
			continue
		}
		retries++
		if result(earlier) != result(a) { // whatever the model makes of their entries
			v.Find("%v, key %q: got %s, and another attempt got %s", a, a.key, result(a), result(earlier))
		}
	}
	v.Note = fmt.Sprintf("%d names unblocked, %d keys deleted by prefix, %d saved backups, %d forced releases, %d retries",
		u.freed, u.deleted, u.saved, len(u.forced), retries)
	return v
}

// isRemembered says whether a success is of an admin's call that the cluster remembers. It compares
// the answer with its entry; that of a release is compared with all other releases.
func (u *upkeep) isRemembered(a *asked, v *check.Verdict) bool {
	var asks struct {
		Token  uint64
		DryRun bool `json:"dry_run"`
	}
	if a.Method != http.MethodPost || json.Unmarshal(a.Body, &asks) != nil || asks.DryRun {
		return false
	}
	if a.call == callRelease {
		return u.forced[asks.Token]
	}
	if a.Path != pathUnblock && a.Path != pathDeletePrefix && a.Path != pathBackupSaved {
		return false
	}
	e, found := u.entries[a.Index]
	own := found && (e.request == nil || e.request.Path == "POST "+a.Path && (a.key == "" || e.request.Key == a.key))
	if !own {
		// Beside an older member, finding nothing to unblock takes no entry.
		if a.Path != pathUnblock || a.differsFromUpkeep(&fsmpb.Outcome{}) != "" {
			v.Find("%v, key %q: that entry is of something else", a, a.key)
		}
		return false
	}
	if difference := a.differsFromUpkeep(e.outcome); difference != "" {
		v.Find("%v, key %q: %s", a, a.key, difference)
	}
	return e.request != nil
}

// differsFromUpkeep compares a success with an outcome; "": they tell the same.
func (a *asked) differsFromUpkeep(o *fsmpb.Outcome) string {
	switch {
	case o.Code != fsmpb.Code_CODE_OK:
		return fmt.Sprintf("the entry refused it: %v", o)
	case a.Path == pathDeletePrefix:
		d := o.Deletion
		return a.unlike(&wire.DeletedPrefix{}, &wire.DeletedPrefix{Count: d.GetKeys(), Bytes: d.GetBytes(), Kept: d.GetKept(), AsOf: d.GetAsOf(), Next: d.GetNext()}, nil)
	case a.Path == pathBackupSaved:
		return a.unlike(&wire.BackupSaved{}, &wire.BackupSaved{Recorded: true}, nil)
	case len(o.Unblocked) > 0: // format 3, whose outcome has only this entry's names
		return ""
	}
	want := &wire.Unblocked{Count: o.Unblocking.GetCount(), Leases: []wire.BlockedLease{}}
	for _, n := range o.Unblocking.GetNames() {
		want.Leases = append(want.Leases, wire.BlockedLease{Name: n.Name, Holder: n.Holder, BlockedMS: n.BlockedMs})
	}
	return a.unlike(&wire.Unblocked{}, want, nil)
}

// result is what every attempt of a request must be told.
func result(a *asked) string {
	var released wire.Released
	if a.call == callRelease && json.Unmarshal(a.Answer, &released) == nil {
		return fmt.Sprint("released=", released.Released) // its detail is for people
	}
	return string(a.Answer)
}
