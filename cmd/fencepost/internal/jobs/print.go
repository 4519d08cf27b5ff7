package jobs

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"time"

	"fencepost/cmd/fencepost/internal/display"
)

// PrintTable writes a row for each job, with times in the zone of now. Without jobs, it writes nothing.
func PrintTable(to io.Writer, jobs []Job, now time.Time) error {
	if len(jobs) == 0 {
		return nil
	}
	rows := [][]string{{"JOB", "STATE", "HOLDER", "TOKEN", "LAST START", "LAST SUCCESS"}}
	for _, j := range jobs {
		success := withAge(j.Success, now)
		if j.Last.State == "started" {
			success = "unknown (at most once)"
		}
		rows = append(rows, []string{j.Title(), string(j.State), display.InCell(j.Last.Holder), fmt.Sprint(j.Last.Token), withAge(j.Last.Started, now), success})
	}
	return display.Table(to, rows...)
}

func withAge(t, now time.Time) string {
	if t.IsZero() {
		return "never"
	}
	age := span(now.Sub(t)) + " ago"
	if t.Sub(now) >= time.Second {
		age = span(t.Sub(now)) + " in the future"
	}
	return fmt.Sprintf("%s (%s)", t.In(now.Location()).Format("2006-01-02 15:04 MST"), age)
}

func span(d time.Duration) string {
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

// A Document is a job in JSON. Its times are in UTC and whole seconds, which jq can read.
type Document struct {
	Lease       string `json:"lease"`
	Job         string `json:"job"`
	Key         string `json:"key"`
	State       State  `json:"state"`
	Holder      string `json:"holder"`
	Token       uint64 `json:"token"`
	AtMostOnce  bool   `json:"at_most_once"` // its start counts as its success
	Started     string `json:"started"`
	StartedAge  int64  `json:"started_age_seconds"`
	LastSuccess string `json:"last_success,omitempty"`
	SuccessAge  *int64 `json:"last_success_age_seconds,omitempty"`
}

// Documents returns the jobs for JSON. The result is not nil.
func Documents(jobs []Job, now time.Time) []Document {
	documents := make([]Document, 0, len(jobs))
	for _, j := range jobs {
		d := Document{
			Lease: j.Lease, Job: j.Name, Key: j.Key, State: j.State, Holder: j.Last.Holder, Token: j.Last.Token, AtMostOnce: j.Last.State == "started",
			Started: j.Last.Started.UTC().Format(time.RFC3339), StartedAge: now.Unix() - j.Last.Started.Unix(),
		}
		if !j.Success.IsZero() {
			d.LastSuccess = j.Success.UTC().Format(time.RFC3339)
			d.SuccessAge = new(now.Unix() - j.Success.Unix())
		}
		documents = append(documents, d)
	}
	return documents
}

// PrintMetrics writes Prometheus' text format. A job's label is "name", because Prometheus sets "job" itself.
func PrintMetrics(to io.Writer, jobs []Job) error {
	w := bufio.NewWriter(to)
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
	gauge := func(metric, help string, value func(Job) time.Time) {
		fmt.Fprintf(w, "# HELP %s %s\n# TYPE %[1]s gauge\n", metric, help)
		for _, j := range jobs {
			fmt.Fprintf(w, "%s{lease=\"%s\",name=\"%s\"} %d\n", metric, escape.Replace(j.Lease), j.Name, max(0, value(j).Unix()))
		}
	}
	gauge("fencepost_job_last_start_timestamp_seconds", "When the job's last run started, before any wait for its lease.",
		func(j Job) time.Time { return j.Last.Started })
	gauge("fencepost_job_last_success_timestamp_seconds", "When the job's last successful or at-most-once run started; 0 if there is none.",
		func(j Job) time.Time { return j.Success })
	return w.Flush()
}
