package service

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/access"
)

// This file writes the human-readable notes and problems in the cluster's status (see Members.Status).
//
// A member's Condition is its own report on its disk, limits and problems, and is nil if there is no report.

const (
	// oldBackup is the age at which the last backup gets a note. It matches the alert FencepostBackupOld.
	oldBackup = 26 * time.Hour
	// tokenNotice is how close to its expiry, on either side, an auth token must be to get a note.
	tokenNotice = 7 * 24 * time.Hour
	// maxTokenNotes is the most auth tokens that get a note of their own.
	maxTokenNotes = 5
)

// stateNotes returns notes about names that are still blocked after a restore or recovery, about an index that is
// ahead of the clock, and about a backup that is missing or old.
func stateNotes(s *fsm.State, now time.Time) (notes []string) {
	if n := s.Counts().Blocked; n > 0 {
		notes = append(notes, fmt.Sprintf("leases from before a restore or recovery block their names, %d in all, until their time is up. See 'fencepost unblock --help'", n))
	}
	if fsm.AheadOfClock(s.Index(), now.UnixMilli()) {
		notes = append(notes, "the index is more than a day ahead of this node's clock, which shows "+toTheMinute(now)+". "+
			"If the clock is right, a new cluster would issue lower fencing tokens than this one, and a restore or recovery needs --above")
	}
	switch saved := time.UnixMilli(int64(s.BackupSavedUnixMS())); {
	case s.BackupSavedUnixMS() == 0 && s.RestoreFloor() > 0: // the index of a cluster for trials, as of 'fencepost dev', has never jumped
		notes = append(notes, "no backup of this cluster is on record. Save one: 'fencepost snapshot save'")
	case s.BackupSavedUnixMS() > 0 && now.Sub(saved) > oldBackup:
		notes = append(notes, "the last backup was saved at "+toTheMinute(saved)+". Check the job that saves them")
	}
	return notes
}

// diskNotes returns a note for each member that is short of disk space. dataBytes is the size of the stored data. A
// member should have four times that free (once for another Raft snapshot, three times for the log), plus 1 GB.
func diskNotes(members []cluster.Member, dataBytes uint64) (notes []string) {
	for _, m := range members {
		if m.Condition == nil || m.Condition.Room.DiskFree == nil {
			continue
		}
		if free := *m.Condition.Room.DiskFree; free < 4*dataBytes+1e9 {
			notes = append(notes, fmt.Sprintf("%s: only %d MiB of its disk are free. Make room, or enlarge it", m.Name, free>>20))
		}
	}
	return notes
}

// permissionNotes returns notes about auth tokens that expire soon or have just expired, and about an unfinished
// rotation of the node secret, with which the nodes authenticate to each other.
func permissionNotes(p *access.Policy, now time.Time) (notes []string) {
	for _, name := range slices.Sorted(maps.Keys(p.Principals)) {
		expires := p.Principals[name].TokenExpires
		if expires.IsZero() || expires.Sub(now).Abs() > tokenNotice {
			continue
		}
		verb := "expires"
		if access.Expired(expires) {
			verb = "expired"
		}
		notes = append(notes, fmt.Sprintf("the auth token of %s %s at %s. See 'fencepost auth rotate --help'", name, verb, toTheMinute(expires)))
	}
	if more := len(notes) - maxTokenNotes; more > 0 {
		notes = append(notes[:maxTokenNotes], fmt.Sprintf("%d more auth tokens expire soon, or have just expired. 'fencepost auth list' shows them", more))
	}
	if p.OldNodeSecret != "" {
		notes = append(notes, "the old node secret is still accepted. To finish its rotation, see 'fencepost auth rotate-secret --help'")
	}
	return notes
}

func toTheMinute(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// conditionProblems returns one line for each distinct problem that members report, with the names of those members.
func conditionProblems(members []cluster.Member) (lines []string) {
	var problems []string // in the order of their first report
	reporters := map[string][]string{}
	for _, m := range members {
		if m.Condition == nil {
			continue
		}
		for _, problem := range m.Condition.Problems {
			if reporters[problem] == nil {
				problems = append(problems, problem)
			}
			reporters[problem] = append(reporters[problem], m.Name)
		}
	}
	for _, problem := range problems {
		lines = append(lines, strings.Join(reporters[problem], ", ")+": "+problem)
	}
	return lines
}
