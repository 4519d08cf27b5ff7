package jobs

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/lastruns"
)

// This file prints jobs as a table, and converts them to JSON. It uses these fields of a Job:
//   - Last is the last run as it is stored. Its State is "started" if it ran with --at-most-once. Its Value is set if
//     the job runs once per value, and empty if it runs once per period.
//   - State is the job's state for people, such as "running" or "failed". Result says how the last run ended.
//   - Counted is when the last successful or at-most-once run started, or zero if there is none.
//   - Details has the times and the exit status of the last run's command.
//
// A job is late if a whole period has passed without a success. It is damaged if the clients refuse its record.

// PrintTable writes a row for each job, with times in the zone of now. Without jobs, it writes nothing.
// The column LATE appears only if a job is late.
func PrintTable(to io.Writer, jobs []Job, now time.Time) error {
	if len(jobs) == 0 {
		return nil
	}
	// The last header stays empty until a late job is found.
	rows := [][]string{{"JOB", "STATE", "HOLDER", "TOKEN", "LAST START", "LAST SUCCESS", "DURATION", "RESULT", ""}}
	for _, j := range jobs {
		success := withAge(j.Counted, now)
		if j.Last.State == "started" {
			success = "unknown (at most once)"
		}
		var late string
		if by, ok := j.Late(now); ok {
			late = "late by " + formatDuration(by)
			rows[0][len(rows[0])-1] = "LATE"
		}
		rows = append(rows, []string{
			j.Title(), string(j.State), display.InCell(j.Last.Holder), fmt.Sprint(j.Last.Token), withAge(j.Last.Started, now), success,
			durationCell(&j, now), display.InCell(cmp.Or(j.Result, "-")), late,
		})
	}
	return printTrimmed(to, rows)
}

// printTrimmed writes a table whose last cells may be empty. No line ends with spaces.
func printTrimmed(to io.Writer, rows [][]string) error {
	var table strings.Builder
	if err := display.Table(&table, rows...); err != nil {
		return err
	}
	w := bufio.NewWriter(to)
	for line := range strings.Lines(table.String()) {
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
	return w.Flush()
}

// withAge formats a time together with how long ago it was.
func withAge(t, now time.Time) string {
	if t.IsZero() {
		return "never"
	}
	age := formatDuration(now.Sub(t)) + " ago"
	if t.Sub(now) >= time.Second {
		age = formatDuration(t.Sub(now)) + " in the future"
	}
	return fmt.Sprintf("%s (%s)", t.In(now.Location()).Format("2006-01-02 15:04 MST"), age)
}

// formatDuration formats d briefly, rounded down, as in 45s, 3h20m or 5d2h.
func formatDuration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	}
	return fmt.Sprintf("%dd%dh", d/day, d%day/time.Hour)
}

// durationCell formats how long a job's command took, or has been running.
func durationCell(j *Job, now time.Time) string {
	d, known := j.Duration(now)
	if !known {
		return "-"
	}
	text := formatDuration(d)
	if d < 10*time.Second {
		text = fmt.Sprintf("%.1fs", d.Truncate(time.Second/10).Seconds())
	}
	if j.State == lastruns.Running {
		return text + " so far"
	}
	return text
}

// PrintRerunAdvice prints where to read about rerunning a job, if a job that runs once per period has failed, and its
// record is not damaged. It can't print the command for the rerun. That command depends on whether the failed run's
// period is over, and the record doesn't say that.
func PrintRerunAdvice(to io.Writer, jobs []Job) {
	failed := func(j Job) bool { return j.State == lastruns.Failed && !j.Damaged && j.Last.Value == "" }
	if slices.ContainsFunc(jobs, failed) {
		fmt.Fprintln(to, "Before you rerun a failed job, read docs/guide/recipes.md#run-it-again-by-hand.")
	}
}

// A Document is the JSON form of a job. Its times are in UTC and whole seconds, so that jq can parse them.
type Document struct {
	Lease       string         `json:"lease"`
	Job         string         `json:"job"`
	Key         string         `json:"key"`
	State       lastruns.State `json:"state"`
	Holder      string         `json:"holder"`
	Token       uint64         `json:"token"`
	AtMostOnce  bool           `json:"at_most_once"` // if true, the run's start counts as its success
	Started     string         `json:"started"`      // before any wait for the lease
	StartedAge  int64          `json:"started_age_seconds"`
	LastSuccess string         `json:"last_success,omitempty"`
	SuccessAge  *int64         `json:"last_success_age_seconds,omitempty"`

	For        string   `json:"for,omitempty"`   // the run's value or period as in FENCEPOST_PERIOD; not always in UTC
	Began      string   `json:"began,omitempty"` // when the command began, after any wait for the lease
	Ended      string   `json:"ended,omitempty"`
	Duration   *float64 `json:"duration_seconds,omitempty"` // the time so far, if the command is still running
	ExitCode   *int     `json:"exit_code,omitempty"`
	Signal     int      `json:"signal,omitempty"`
	NotStarted string   `json:"not_started,omitempty"` // why the command could not start
	Damaged    bool     `json:"damaged,omitempty"`
	LateAt     string   `json:"late_at,omitempty"` // from when the job is late; in the future if it is not late yet
}

// Documents converts jobs to their JSON form. The result is never nil.
func Documents(jobs []Job, now time.Time) []Document {
	documents := make([]Document, 0, len(jobs))
	for _, j := range jobs {
		d := Document{
			Lease: j.Lease, Job: j.Name, Key: j.Key, State: j.State, Holder: j.Last.Holder, Token: j.Last.Token, AtMostOnce: j.Last.State == "started",
			Started: formatTime(j.Last.Started), StartedAge: now.Unix() - j.Last.Started.Unix(), LastSuccess: formatTime(j.Counted),
			For: j.For(), Began: formatTime(j.Details.Began), Ended: formatTime(j.Details.Ended),
			ExitCode: j.Details.ExitCode, Signal: j.Details.Signal, NotStarted: j.Details.NotStarted, Damaged: j.Damaged,
			LateAt: formatTime(j.LateAt),
		}
		if !j.Counted.IsZero() {
			d.SuccessAge = new(now.Unix() - j.Counted.Unix())
		}
		if took, known := j.Duration(now); known {
			d.Duration = new(inSeconds(took))
		}
		documents = append(documents, d)
	}
	return documents
}

// formatTime formats t as RFC 3339 in UTC. It returns "" for the zero time.
func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// inSeconds converts d to seconds, with three decimals.
func inSeconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }
