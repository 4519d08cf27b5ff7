# Alert rules for jobs that run once per period or value. They need the output of
# "fencepost jobs -o prometheus", which the nodes don't serve: see docs/operations/monitoring.md.
#
# A runbook_url is a path in this repository. Put the address of your copy in front of it:
#   sed -i 's|docs/operations/|https://git.example.com/fencepost/blob/main/&|' job-alerts.yaml
groups:
  - name: jobs
    rules:
      # These wake somebody.
      - alert: JobHasNotSucceeded
        # 26 hours suit nightly jobs. For other schedules, copy the rule, and select each copy's jobs by the label "lease".
        expr: |
          abs(time() - fencepost_job_last_success_timestamp_seconds) > 26 * 3600
            or absent(fencepost_job_last_success_timestamp_seconds)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ if $labels.lease }}The job {{ $labels.lease }}{{ with $labels.name }} ({{ . }}){{ end }} has no recent success.
            {{- else }}Prometheus finds no job, so it would not notice a missed run.{{ end }}
          runbook_url: docs/operations/monitoring.md#a-job-has-not-succeeded
      - alert: JobIsLate
        # Leave out the jobs whose schedule skips periods, such as those that run only on working days.
        expr: time() >= fencepost_job_late_timestamp_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The job {{ $labels.lease }}{{ with $labels.name }} ({{ . }}){{ end }} has had no success for a whole period.
          runbook_url: docs/operations/monitoring.md#a-job-has-not-succeeded

      # This can wait until the morning.
      - alert: JobLastRunFailed
        # The fifth line finds a run that was interrupted: it has ended, but does not count.
        # The sixth finds one that recorded no end, and no longer holds its lease. Whoever
        # exports the metrics must be allowed to read that lease, or a running job looks the same.
        expr: |
          fencepost_job_last_exit_code != 0
            or fencepost_job_last_signal
            or fencepost_job_last_not_started
            or fencepost_job_record_damaged
            or (fencepost_job_last_end_timestamp_seconds and fencepost_job_last_start_timestamp_seconds != fencepost_job_last_success_timestamp_seconds)
            or (fencepost_job_last_begin_timestamp_seconds unless fencepost_job_last_duration_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last run of the job {{ $labels.lease }}{{ with $labels.name }} ({{ . }}){{ end }} has failed. "fencepost jobs" shows how.
          runbook_url: docs/operations/monitoring.md#a-job-has-not-succeeded
