# Alert rules for Prometheus. They expect one scrape job for each cluster, with a name that begins with
# "fencepost": see prometheus.yaml.
#
# A runbook_url is a path in this repository. Put the address of your copy in front of it:
#   sed -i 's|docs/operations/|https://git.example.com/fencepost/blob/main/&|' alerts.yaml
groups:
  - name: fencepost
    rules:
      # These wake somebody.
      - alert: FencepostNoLeader
        expr: max by (job) (fencepost_has_leader) == 0 or max by (job) (up{job=~"fencepost.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node of {{ $labels.job }} knows a leader. Nothing can be acquired, renewed or written.
          runbook_url: docs/operations/runbook.md#no-leader
      - alert: FencepostNoTargets
        # The first part finds one cluster that is gone among several, for a day. The second lasts while there is none.
        expr: |
          (count by (job) (count_over_time(up{job=~"fencepost.*"}[1d])) unless count by (job) (up{job=~"fencepost.*"}))
            or on () absent(up{job=~"fencepost.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus finds no node of {{ or $labels.job "fencepost" }}. The cluster may be down, and no other alert would tell.
          runbook_url: docs/operations/monitoring.md#prometheus-finds-no-node
      - alert: FencepostQuorumAtRisk
        # A cluster of one member never has a spare voter.
        expr: max by (job) (fencepost_spare_voters unless fencepost_raft_peers == 1) < 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: If one more node of {{ $labels.job }} fails, the cluster stops.
          runbook_url: docs/operations/runbook.md#a-node-is-down
      - alert: FencepostCommitsSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(fencepost_commit_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: One write in a hundred takes longer than {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/runbook.md#writes-are-slow-or-hang
      - alert: FencepostDiskFull
        expr: fencepost_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no room on its disk for the log: it lacks bytes, inodes or quota."
          runbook_url: docs/operations/runbook.md#the-disk-is-full
      - alert: FencepostCertificateExpires
        expr: fencepost_certificate_expires_seconds < 86400
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/tls.md#expired-certificates
      - alert: FencepostFileRejected
        # A certificate and its key are replaced one after the other, so a short mismatch is normal.
        expr: fencepost_file_rejected == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't reload its {{ $labels.use }} files. Revoked credentials may still work, and a restart may fail."
          runbook_url: docs/operations/runbook.md#a-changed-file-is-rejected
      - alert: FencepostPermissionsDiffer
        # A push takes seconds, and Kubernetes up to two minutes to give all pods a changed Secret.
        expr: max by (job) (fencepost_permissions_differ) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The nodes of {{ $labels.job }} use different permissions. Holders can lose their leases, and revoked credentials may still work.
          runbook_url: docs/operations/runbook.md#permissions-differ
      - alert: FencepostMemberProblem
        expr: max by (job, member) (fencepost_member_problem) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.job }} needs a repair. 'fencepost cluster status' says which."
          runbook_url: docs/operations/runbook.md#symptoms

      # These can wait until the morning.
      - alert: FencepostNodeCutOff
        expr: fencepost_has_leader == 0 and on (job) max by (job) (fencepost_has_leader) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but has no contact with the leader. Clients that reach only this node can lose their leases."
          runbook_url: docs/operations/runbook.md#a-node-is-down
      - alert: FencepostNodeDown
        expr: up{job=~"fencepost.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus can't reach {{ $labels.instance }}.
          runbook_url: docs/operations/runbook.md#a-node-is-down
      - alert: FencepostLeaderChanges
        expr: max by (job) (increase(fencepost_leader_changes_total[30m])) > 6
        labels: {severity: warning}
        annotations:
          summary: The leader has changed {{ $value | humanize }} times in half an hour.
          runbook_url: docs/operations/runbook.md#the-leader-keeps-changing
      - alert: FencepostDiskFillingUp
        # What a node may still need: one more snapshot, and three times as much log.
        expr: fencepost_disk_free_bytes < 4 * fencepost_data_bytes + 1e9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of disk space left."
          runbook_url: docs/operations/runbook.md#the-disk-is-full
      - alert: FencepostSnapshotsFail
        expr: increase(fencepost_snapshots_failed_total[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't take snapshots, so its log grows."
          runbook_url: docs/operations/runbook.md#the-disk-is-full
      - alert: FencepostCertificateExpires
        expr: fencepost_certificate_expires_seconds < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/tls.md#expired-certificates
      - alert: FencepostCertificateProblem
        # What FencepostCertificateExpires can't see, such as the end of the clients' CA.
        expr: fencepost_certificate_problem == 1 unless on (job, instance) fencepost_certificate_expires_seconds < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A certificate or CA of {{ $labels.instance }} is not valid, or expires soon. 'fencepost cluster status' names it.
          runbook_url: docs/operations/runbook.md#symptoms
      - alert: FencepostAuthTokenExpires
        expr: max by (job) (fencepost_auth_token_expiring) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: An auth token of {{ $labels.job }} expires within a week, or has just expired. Its holders then lose their leases.
          runbook_url: docs/operations/runbook.md#symptoms
      - alert: FencepostBackupOld
        # For a daily backup. max_over_time bridges restarts, in which a node has no value or an earlier one.
        # abs catches a time in the future, from a leader with a wrong clock.
        expr: abs(time() - (max by (job) (max_over_time(fencepost_last_backup_timestamp_seconds[1h])) > 0)) > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old.
          runbook_url: docs/operations/runbook.md#backups-are-missing
      - alert: FencepostNoBackup
        expr: max by (job) (max_over_time(fencepost_last_backup_timestamp_seconds[1h])) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: No backup of {{ $labels.job }} is on record.
          runbook_url: docs/operations/runbook.md#backups-are-missing
      - alert: FencepostQueueStuck
        # Standbys wait for ever, and that is normal. So this looks for queues that have become longer for good.
        expr: max by (job) (min_over_time(fencepost_waiters[1h])) > max by (job) (max_over_time(fencepost_waiters[1h] offset 2h))
        labels: {severity: warning}
        annotations:
          summary: For an hour, more requests have waited for leases than before.
          runbook_url: docs/operations/runbook.md#a-lease-is-never-released
      - alert: FencepostNearlyFull
        expr: max by (job, limit) (fencepost_limit_used_ratio) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of --{{ $labels.limit }} is used. At 100 %, requests are refused."
          runbook_url: docs/operations/runbook.md#clients-are-refused
      - alert: FencepostRequestsRefused
        expr: |
          sum by (job) (rate(fencepost_http_request_seconds_count{route=~"/v1/.*", code=~"401|403|429|503"}[5m]))
            / sum by (job) (rate(fencepost_http_request_seconds_count{route=~"/v1/.*"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests are refused."
          runbook_url: docs/operations/runbook.md#clients-are-refused
      - alert: FencepostLateWrites
        # All nodes have the same number, but one that has just started may be behind.
        expr: |
          sum by (job) (max by (job, reason) (fencepost_stale_writes_refused_total))
            - sum by (job) (max by (job, reason) (fencepost_stale_writes_refused_total offset 15m)) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} writes were refused for their token in 15 minutes."
          runbook_url: docs/operations/runbook.md#late-writes-are-refused
