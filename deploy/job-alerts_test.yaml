# promtool test rules job-alerts_test.yaml
rule_files: [job-alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a nightly job succeeds twice, and is running in between
    interval: 1m
    input_series:
      - {series: 'fencepost_job_last_start_timestamp_seconds{lease="a"}', values: '60x1439 86400x300'}
      - {series: 'fencepost_job_last_success_timestamp_seconds{lease="a"}', values: '60x1499 86400x240'}
      - {series: 'fencepost_job_last_begin_timestamp_seconds{lease="a"}', values: '60x1439 86400x300'}
      - {series: 'fencepost_job_last_end_timestamp_seconds{lease="a"}', values: '61x1439 stale _x59 90000x240'}
      - {series: 'fencepost_job_last_duration_seconds{lease="a"}', values: '1x1439 0+60x59 3600x240'}
      - {series: 'fencepost_job_last_exit_code{lease="a"}', values: '0x1439 stale _x59 0x240'}
      - {series: 'fencepost_job_late_timestamp_seconds{lease="a"}', values: '172800x1499 259200x240'}
    promql_expr_test:
      - {eval_time: 12h, expr: ALERTS}
      - {eval_time: 24h30m, expr: ALERTS}
      - {eval_time: 28h, expr: ALERTS}

  - name: nobody starts a job any more, and then the metrics stop
    interval: 1m
    input_series:
      - {series: 'fencepost_job_last_success_timestamp_seconds{lease="shop", name="mail"}', values: '60x1630'}
    alert_rule_test:
      - {eval_time: 26h, alertname: JobHasNotSucceeded}
      - eval_time: 27h
        alertname: JobHasNotSucceeded
        exp_alerts:
          - exp_labels: {severity: critical, lease: shop, name: mail}
            exp_annotations:
              summary: The job shop (mail) has no recent success.
              runbook_url: docs/operations/monitoring.md#a-job-has-not-succeeded
      - eval_time: 28h
        alertname: JobHasNotSucceeded
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus finds no job, so it would not notice a missed run.
              runbook_url: docs/operations/monitoring.md#a-job-has-not-succeeded

  - name: an hourly job is late, and a weekly one is not
    interval: 1m
    input_series:
      - {series: 'fencepost_job_late_timestamp_seconds{lease="hourly"}', values: '7200x130'}
      - {series: 'fencepost_job_late_timestamp_seconds{lease="weekly"}', values: '1209600x130'}
    alert_rule_test:
      - {eval_time: 2h, alertname: JobIsLate}
      - eval_time: 2h10m
        alertname: JobIsLate
        exp_alerts:
          - exp_labels: {severity: critical, lease: hourly}
            exp_annotations:
              summary: The job hourly has had no success for a whole period.
              runbook_url: docs/operations/monitoring.md#a-job-has-not-succeeded

  - name: one job keeps failing in changing ways, and another succeeds at its next attempt
    interval: 1m
    input_series:
      - {series: 'fencepost_job_last_exit_code{lease="broken"}', values: '3x2 stale'}
      - {series: 'fencepost_job_last_signal{lease="broken"}', values: '_x3 9x10'}
      - {series: 'fencepost_job_last_exit_code{lease="retried"}', values: '3x3 0x10'}
    alert_rule_test:
      - {eval_time: 3m, alertname: JobLastRunFailed}
      - eval_time: 6m
        alertname: JobLastRunFailed
        exp_alerts:
          - exp_labels: {severity: warning, lease: broken}
            exp_annotations:
              summary: The last run of the job broken has failed. "fencepost jobs" shows how.
              runbook_url: docs/operations/monitoring.md#a-job-has-not-succeeded
