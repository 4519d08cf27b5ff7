package jobs

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// A gauge is a Prometheus metric with one sample per job. Its function value returns false if a job has no sample.
type gauge struct {
	name, help string
	value      func(*Job) (float64, bool)
}

// gauges returns all metrics. Each help text says what its value means. j.Last is the job's last run, and j.Details has
// the times and the exit status of that run's command, which are zero or nil if the record lacks them.
func gauges(now time.Time) []gauge {
	unixSeconds := func(t time.Time) float64 { return float64(max(0, t.Unix())) } // 0 for the zero time
	return []gauge{
		{"fencepost_job_last_start_timestamp_seconds", "When the job's last run started, before any wait for its lease.",
			func(j *Job) (float64, bool) { return unixSeconds(j.Last.Started), true }},
		{"fencepost_job_last_success_timestamp_seconds", "When the job's last successful or at-most-once run started; 0 if there is none.",
			func(j *Job) (float64, bool) { return unixSeconds(j.Counted), true }},
		{"fencepost_job_last_begin_timestamp_seconds", "When the command of the job's last run began, after any wait for its lease.",
			func(j *Job) (float64, bool) { return unixSeconds(j.Details.Began), !j.Details.Began.IsZero() }},
		{"fencepost_job_last_end_timestamp_seconds", "When the command of the job's last run ended.",
			func(j *Job) (float64, bool) { return unixSeconds(j.Details.Ended), !j.Details.Ended.IsZero() }},
		{"fencepost_job_last_duration_seconds", "How long the command of the job's last run took, or has been running.",
			func(j *Job) (float64, bool) {
				d, known := j.Duration(now)
				return inSeconds(d), known
			}},
		{"fencepost_job_last_exit_code", "The exit code of the job's last run.",
			func(j *Job) (float64, bool) {
				if j.Details.ExitCode == nil {
					return 0, false
				}
				return float64(*j.Details.ExitCode), true
			}},
		{"fencepost_job_last_signal", "The number of the signal that ended the job's last run.",
			func(j *Job) (float64, bool) { return float64(j.Details.Signal), j.Details.Signal != 0 }},
		{"fencepost_job_last_not_started", "1 if the command of the job's last run could not start.",
			func(j *Job) (float64, bool) { return 1, j.Details.NotStarted != "" }},
		{"fencepost_job_record_damaged", "1 if the job can't run because its record is damaged.",
			func(j *Job) (float64, bool) { return 1, j.Damaged }},
		{"fencepost_job_late_timestamp_seconds", "From when the job is late, because a whole period has passed without a success. Only 'lock --once-per' records it.",
			func(j *Job) (float64, bool) { return unixSeconds(j.LateAt), !j.LateAt.IsZero() }},
	}
}

// PrintMetrics writes the jobs' metrics in Prometheus' text format. The label for a job's name is "name", because
// Prometheus sets the label "job" itself.
func PrintMetrics(to io.Writer, jobs []Job, now time.Time) error {
	w := bufio.NewWriter(to)
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
	for _, g := range gauges(now) {
		fmt.Fprintf(w, "# HELP %s %s\n# TYPE %[1]s gauge\n", g.name, g.help)
		for i := range jobs {
			j := &jobs[i]
			if value, ok := g.value(j); ok {
				// A job's name needs no escaping: it has only letters, digits and "._-".
				fmt.Fprintf(w, "%s{lease=\"%s\",name=\"%s\"} %s\n", g.name, escape.Replace(j.Lease), j.Name, strconv.FormatFloat(value, 'f', -1, 64))
			}
		}
	}
	return w.Flush()
}
