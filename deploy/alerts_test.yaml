# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster under load, of which a node restarts and reads its log anew
    interval: 1m
    input_series:
      - {series: 'up{job="fencepost", instance="n1"}', values: '1x120'}
      - {series: 'up{job="fencepost", instance="n2"}', values: '1x60 0x2 1x60'}
      - {series: 'fencepost_has_leader{job="fencepost", instance="n1"}', values: '1x120'}
      - {series: 'fencepost_has_leader{job="fencepost", instance="n2"}', values: '1x60 0x2 1x60'}
      - {series: 'fencepost_spare_voters{job="fencepost", instance="n1"}', values: '1x60 0x2 1x60'}
      - {series: 'fencepost_leader_changes_total{job="fencepost", instance="n1"}', values: '1x60 2x60'}
      - {series: 'fencepost_commit_seconds_bucket{job="fencepost", instance="n1", le="0.1"}', values: '0+100x120'}
      - {series: 'fencepost_commit_seconds_bucket{job="fencepost", instance="n1", le="+Inf"}', values: '0+100x120'}
      - {series: 'fencepost_disk_full{job="fencepost", instance="n1"}', values: '0x120'}
      - {series: 'fencepost_disk_free_bytes{job="fencepost", instance="n1"}', values: '9e9x120'}
      - {series: 'fencepost_data_bytes{job="fencepost", instance="n1"}', values: '1e9x120'}
      - {series: 'fencepost_snapshots_failed_total{job="fencepost", instance="n1"}', values: '7x120'}
      - {series: 'fencepost_certificate_expires_seconds{job="fencepost", instance="n1", use="raft"}', values: '2e6-60x120'}
      - {series: 'fencepost_limit_used_ratio{job="fencepost", instance="n1", limit="max-leases"}', values: '0.5x120'}
      - {series: 'fencepost_http_request_seconds_count{job="fencepost", instance="n1", route="/v1/kv/{key}", code="200"}', values: '0+100x120'}
      - {series: 'fencepost_http_request_seconds_count{job="fencepost", instance="n1", route="/v1/kv/{key}", code="503"}', values: '0+1x120'}
      - {series: 'fencepost_http_request_seconds_count{job="fencepost", instance="n1", route="/readyz", code="503"}', values: '0+100x120'}
      - {series: 'fencepost_stale_writes_refused_total{job="fencepost", instance="n1", reason="not_held"}', values: '500x120'}
      - {series: 'fencepost_stale_writes_refused_total{job="fencepost", instance="n2", reason="not_held"}', values: '500x60 1x2 500x60'}
    promql_expr_test:
      - {eval_time: 62m, expr: 'ALERTS{alertstate="firing"}'}
      - {eval_time: 70m, expr: 'ALERTS{alertstate="firing"}'}
      - {eval_time: 120m, expr: 'ALERTS{alertstate="firing"}'}

  - name: a lease that is never released, beside one with two standbys
    interval: 10m
    input_series:
      - {series: 'up{job="fencepost", instance="n1"}', values: '1x45'}
      - {series: 'fencepost_waiters{job="fencepost", instance="n1"}', values: '2 7 2 2 2 2 2 2 2 2 2 2 3 4 5x30'}
    promql_expr_test:
      - {eval_time: 2h, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 4h
        expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencepostQueueStuck", severity="warning"}', value: 1}

  - name: a permissions file that is rejected and later repaired, beside a certificate that is being replaced
    interval: 1m
    input_series:
      - {series: 'fencepost_file_rejected{job="fencepost", instance="n1", use="permissions"}', values: '0x4 1x9 0x9'}
      - {series: 'fencepost_file_rejected{job="fencepost", instance="n1", use="raft"}', values: '0x7 1 0x15'}
    alert_rule_test:
      - {eval_time: 4m, alertname: FencepostFileRejected}
      - eval_time: 8m
        alertname: FencepostFileRejected
        exp_alerts:
          - exp_labels: {severity: critical, job: fencepost, instance: n1, use: permissions}
            exp_annotations:
              summary: n1 can't reload its permissions files. Revoked credentials may still work, and a restart may fail.
              runbook_url: docs/operations/runbook.md#a-changed-file-is-rejected
      - {eval_time: 15m, alertname: FencepostFileRejected}

  - name: daily backups, while nodes restart and read their logs anew, one lags, and an empty one joins
    interval: 5m
    input_series:
      - {series: 'up{job="fencepost", instance="n1"}', values: '1x600'}
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost", instance="n1"}', values: '1x287 86400x50 stale _x4 0 1x3 86400x230'}
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost", instance="n2"}', values: '1x338 stale _x4 1x230'}
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost", instance="n3"}', values: '_x344 0x230'}
    promql_expr_test:
      - {eval_time: 47h, expr: 'count_over_time(ALERTS[47h])'}

  - name: backups that stop, with a restart of all nodes, and begin again
    interval: 5m
    input_series:
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost", instance="n1"}', values: '3600x347 stale _x3 0 3600x17 111600x20'}
    alert_rule_test:
      - {eval_time: 27h, alertname: FencepostBackupOld}
      - eval_time: 29h20m # during the restart
        alertname: FencepostBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, job: fencepost}
            exp_annotations:
              summary: The last backup of fencepost is 1d 4h 20m 0s old.
              runbook_url: docs/operations/runbook.md#backups-are-missing
      - {eval_time: 29h20m, alertname: FencepostNoBackup}
      - {eval_time: 31h, alertname: FencepostBackupOld}

  - name: a cluster without any backup until its fifth hour, beside one whose last backup is dated in the future
    interval: 5m
    input_series:
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost-a", instance="a1"}', values: '0x29 stale _x2 0x20 16200x20'}
      - {series: 'up{job="fencepost-b", instance="b1"}', values: '1x80'}
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost-b", instance="b1"}', values: '1e9x80'}
    promql_expr_test:
      - {eval_time: 1h, expr: 'ALERTS{alertstate="firing", job="fencepost-a"}'}
      - eval_time: 3h
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencepostNoBackup", job="fencepost-a"}', value: 1}
          - {labels: '{alertname="FencepostBackupOld", job="fencepost-b"}', value: 1}
      - {eval_time: 5h, expr: 'ALERTS{job="fencepost-a"}'}

  - name: each alert, for its cause
    interval: 1m
    input_series:
      - {series: 'fencepost_has_leader{job="fencepost-a", instance="a1"}', values: '0x120'}
      - {series: 'fencepost_has_leader{job="fencepost-a", instance="a2"}', values: '0x120'}
      - {series: 'up{job="fencepost-b", instance="b1"}', values: '0x120'}
      - {series: 'fencepost_spare_voters{job="fencepost-c", instance="c1"}', values: '0x120'}
      - {series: 'fencepost_leader_changes_total{job="fencepost-c", instance="c1"}', values: '0+1x120'}
      - {series: 'fencepost_commit_seconds_bucket{job="fencepost-c", instance="c1", le="0.5"}', values: '0+95x120'}
      - {series: 'fencepost_commit_seconds_bucket{job="fencepost-c", instance="c1", le="1"}', values: '0+100x120'}
      - {series: 'fencepost_commit_seconds_bucket{job="fencepost-c", instance="c1", le="+Inf"}', values: '0+100x120'}
      - {series: 'fencepost_disk_full{job="fencepost-c", instance="c1"}', values: '1x120'}
      - {series: 'fencepost_disk_free_bytes{job="fencepost-c", instance="c1"}', values: '2.5e9x120'}
      - {series: 'fencepost_data_bytes{job="fencepost-c", instance="c1"}', values: '1e9x120'}
      - {series: 'fencepost_snapshots_failed_total{job="fencepost-c", instance="c1"}', values: '0+1x120'}
      - {series: 'fencepost_certificate_expires_seconds{job="fencepost-c", instance="c1", use="raft"}', values: '5e5x120'}
      - {series: 'fencepost_certificate_expires_seconds{job="fencepost-c", instance="c1", use="http"}', values: '5e4x120'}
      - {series: 'fencepost_limit_used_ratio{job="fencepost-c", instance="c1", limit="max-leases"}', values: '0.9x120'}
      - {series: 'fencepost_http_request_seconds_count{job="fencepost-c", instance="c1", route="/v1/kv/{key}", code="200"}', values: '0+90x120'}
      - {series: 'fencepost_http_request_seconds_count{job="fencepost-c", instance="c1", route="/v1/kv/{key}", code="503"}', values: '0+10x120'}
      - {series: 'fencepost_stale_writes_refused_total{job="fencepost-c", instance="c1", reason="not_held"}', values: '0+1x120'}
    promql_expr_test:
      - eval_time: 100m
        expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencepostNoLeader", severity="critical"}', value: 2} # one without a leader, one that is gone
          - {labels: '{alertname="FencepostQuorumAtRisk", severity="critical"}', value: 1}
          - {labels: '{alertname="FencepostCommitsSlow", severity="critical"}', value: 1}
          - {labels: '{alertname="FencepostDiskFull", severity="critical"}', value: 1}
          - {labels: '{alertname="FencepostCertificateExpires", severity="critical"}', value: 1}
          - {labels: '{alertname="FencepostNodeDown", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostLeaderChanges", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostDiskFillingUp", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostSnapshotsFail", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostCertificateExpires", severity="warning"}', value: 2}
          - {labels: '{alertname="FencepostNearlyFull", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostRequestsRefused", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostLateWrites", severity="warning"}', value: 1}

  - name: a healthy single node, beside a cluster of three of which only the leader is scraped, and one node is down
    interval: 1m
    input_series:
      - {series: 'up{job="fencepost-one", instance="a1"}', values: '1x20'}
      - {series: 'fencepost_spare_voters{job="fencepost-one", instance="a1"}', values: '0x20'}
      - {series: 'fencepost_raft_peers{job="fencepost-one", instance="a1"}', values: '1x20'}
      - {series: 'up{job="fencepost-three", instance="b1"}', values: '1x20'}
      - {series: 'fencepost_spare_voters{job="fencepost-three", instance="b1"}', values: '0x20'}
      - {series: 'fencepost_raft_peers{job="fencepost-three", instance="b1"}', values: '3x20'}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, job) (ALERTS)
        exp_samples:
          - {labels: '{alertname="FencepostQuorumAtRisk", job="fencepost-three"}', value: 1}

  - name: no target at first; then one cluster leaves discovery while the other's node moves; then both are gone
    interval: 1m
    input_series:
      - {series: 'up{job="fencepost-a", instance="a1"}', values: '_x10 1x10 stale'}
      - {series: 'up{job="fencepost-b", instance="b1"}', values: '_x10 1x10 stale'}
      - {series: 'up{job="fencepost-b", instance="b2"}', values: '_x23 1x10 stale'}
    alert_rule_test:
      - eval_time: 8m
        alertname: FencepostNoTargets
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus finds no node of fencepost. The cluster may be down, and no other alert would tell.
              runbook_url: docs/operations/monitoring.md#prometheus-finds-no-node
    promql_expr_test:
      - {eval_time: 22m, expr: 'ALERTS{alertstate="firing"}'}
      - eval_time: 30m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencepostNoTargets", job="fencepost-a"}', value: 1}
      - eval_time: 45m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencepostNoTargets", job="fencepost-a"}', value: 1}
          - {labels: '{alertname="FencepostNoTargets", job="fencepost-b"}', value: 1}

  - name: two pushes, and a rolling upgrade in which each node is away for three minutes
    interval: 1m
    input_series:
      - {series: 'up{job="fencepost", instance="n3"}', values: '1x40'}
      - {series: 'fencepost_permissions_differ{job="fencepost", instance="n1"}', values: '0 1 0 1 1 1 0x34'}
      - {series: 'fencepost_permissions_differ{job="fencepost", instance="n2"}', values: '_x13 0x27'}
      - {series: 'fencepost_has_leader{job="fencepost", instance="n1"}', values: '1x9 0x2 1x27'}
      - {series: 'fencepost_has_leader{job="fencepost", instance="n2"}', values: '1x12 0x2 1x24'}
      - {series: 'fencepost_has_leader{job="fencepost", instance="n3"}', values: '1x15 0x2 1x21'}
      - {series: 'fencepost_member_problem{job="fencepost", instance="n3", member="n1"}', values: '0x9 1x2 0x27'}
      - {series: 'fencepost_member_problem{job="fencepost", instance="n3", member="n2"}', values: '0x12 1x2 0x24'}
      - {series: 'fencepost_member_problem{job="fencepost", instance="n1", member="n3"}', values: '0x15 1x2 0x21'}
      - {series: 'fencepost_certificate_problem{job="fencepost", instance="n1"}', values: '0 1 0x38'}
      - {series: 'fencepost_auth_token_expiring{job="fencepost", instance="n1"}', values: '0 1 0x38'}
    promql_expr_test:
      - {eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])'}

  - name: problems that the status names, and that are repaired after half an hour
    interval: 1m
    input_series:
      - {series: 'up{job="fencepost", instance="n3"}', values: '1x40'}
      - {series: 'fencepost_permissions_differ{job="fencepost", instance="n1"}', values: '1x30 0x9'}
      - {series: 'fencepost_permissions_differ{job="fencepost", instance="n2"}', values: '1x30 0x9'}
      - {series: 'fencepost_permissions_differ{job="fencepost-other", instance="n1"}', values: '0x40'}
      - {series: 'fencepost_has_leader{job="fencepost", instance="n1"}', values: '0x30 1x9'}
      - {series: 'fencepost_has_leader{job="fencepost", instance="n2"}', values: '1x40'}
      - {series: 'fencepost_member_problem{job="fencepost", instance="n2", member="n1"}', values: '1x16 0x23'}
      - {series: 'fencepost_member_problem{job="fencepost", instance="n3", member="n1"}', values: '0x16 1x13 0x9'}
      - {series: 'fencepost_certificate_problem{job="fencepost", instance="n1"}', values: '1x30 0x9'}
      - {series: 'fencepost_certificate_expires_seconds{job="fencepost", instance="n1", use="http"}', values: '2e7x40'}
      - {series: 'fencepost_auth_token_expiring{job="fencepost", instance="n1"}', values: '1x30 0x9'}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencepostPermissionsDiffer", severity="critical"}', value: 1}
          - {labels: '{alertname="FencepostMemberProblem", severity="critical"}', value: 1}
          - {labels: '{alertname="FencepostNodeCutOff", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostCertificateProblem", severity="warning"}', value: 1}
          - {labels: '{alertname="FencepostAuthTokenExpires", severity="warning"}', value: 1}
      - {eval_time: 32m, expr: 'ALERTS{alertstate="firing"}'}
