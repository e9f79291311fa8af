# The first group reads `redismutex exporter`, and the second the metrics of your application.
# Change the times to what your jobs take.
#
# An exporter may get a new address, so the rules that look back ignore `instance`. If one job has
# the exporters of several servers, give each target a label `server` that names its server.
#
# A prefix such as leader-outbox marks the key of a leader, whose hold and whose standbys' waits
# have no end. Give each leader a prefix of its own: leader/a and leader/b would count as one.
# apscheduler and redbeat are the prefixes of those schedulers' usual keys.
groups:
  - name: redismutex
    rules:
      # redismutex_up is 0 too if the exporter may not list the locks.
      - alert: RedismutexServerDown
        expr: redismutex_up == 0 unless redismutex_grantable == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The lock server does not answer.
          description: No lock can be taken. Holders lose theirs when they expire.

      # A failover and its pause take less time. A server that stays down has the alert above.
      - alert: RedismutexNoLockGranted
        expr: redismutex_grantable == 0 unless max_over_time(redismutex_up[1m]) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: No new lock can be acquired.
          description: "It is full, read-only, short of replicas, cut off from them, paused or closed to new clients. The exporter's log and `redismutex doctor` say which."

      # Behind a proxy that never lets the exporter have redismutex_grantable, remove the first part.
      - alert: RedismutexExporterRestricted
        expr: |
          (redismutex_up == 1 unless redismutex_grantable)
          or (redismutex_up == 0 and redismutex_grantable == 1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The exporter cannot list the locks, or cannot tell whether they are granted.
          description: Some alerts cannot fire. Allow its Redis user SCAN, INFO and scripts.

      # The second part is for a target that disappears with its pod, and for another name of the job.
      - alert: RedismutexExporterDown
        expr: |
          max by (job, server) (up{job="redismutex"} == 0)
          or (max by (job, server) (max_over_time(redismutex_up[7d])) unless on (job, server) redismutex_up)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The exporter of {{ $labels.job }} {{ $labels.server }} does not answer.
          description: No other alert of the exporter can fire until it is back.

      # A wait that times out within seconds never becomes a long wait, but another one follows it.
      # The upper limit leaves out standbys of `lead`, which wait without end.
      - alert: RedismutexConstantWaiting
        expr: |
          quantile_over_time(0.5, redismutex_longest_wait_seconds[2m]) > 0.5
          and max_over_time(redismutex_longest_wait_seconds[2m]) < 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Clients keep waiting for a lock of {{ $labels.prefix }}, and may time out.
          description: "`redismutex ls` shows the lock. Its holder hangs, or too many clients want it."

      - alert: RedismutexLockWithoutExpiry
        expr: |
          max_over_time(redismutex_locks_without_expiry[2m]) > 0
          and max_over_time(redismutex_waiters[2m]) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: Clients wait for locks of {{ $labels.prefix }}, of which one never expires.
          description: "Another library has set the key, and its holder may be dead. `redismutex ls` shows it."

      - alert: RedismutexLongWait
        expr: redismutex_longest_wait_seconds{prefix!~"leader([^a-z].*)?|apscheduler|redbeat"} > 900
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A client has waited for a lock of {{ $labels.prefix }} for {{ $value | humanizeDuration }}.
          description: "`redismutex top` shows who holds it. A holder that hangs keeps it for as long as it lives."

      - alert: RedismutexLongHold
        expr: redismutex_longest_hold_seconds{prefix!~"leader([^a-z].*)?|apscheduler|redbeat"} > 6 * 3600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A lock of {{ $labels.prefix }} has been held for {{ $value | humanizeDuration }}.
          description: Its holder still renews the lock, but may be stuck. `redismutex run --max-hold` ends such a job.

      # Only an exporter that sees the locks has redismutex_once_keys_omitted. Without that line, a
      # dead exporter would look like a dead leader.
      - alert: RedismutexNoLeader
        expr: |
          (
            max by (job, server, prefix) (max_over_time(redismutex_locks_held{prefix=~"leader([^a-z].*)?|apscheduler|redbeat"}[7d])) > 0
            unless on (job, server, prefix) avg_over_time(redismutex_locks_held[2m]) > 0.5
          ) and on (job, server) redismutex_once_keys_omitted
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.prefix }} has no leader."
          description: Its replicas are down, cannot reach the server, or their work keeps failing. Their log says which.

      - alert: RedismutexJobFailed
        expr: redismutex_once_last_exit_code != 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The last run of {{ $labels.key }} ended with exit code {{ $value }}.
          description: "-1 means that its host died. `redismutex ls` shows which host ran it."

      # For daily jobs. Copy it for each other period, and select the jobs with {key=~"..."}.
      - alert: RedismutexJobOverdue
        expr: |
          time() - (
            max by (job, server, key) (max_over_time(redismutex_once_last_success_timestamp_seconds[7d]))
            or min by (job, server, key) (min_over_time(redismutex_once_last_start_timestamp_seconds[7d]))
          ) > 26 * 3600
          and on (job, server) redismutex_once_keys_omitted
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The job {{ $labels.key }} has not succeeded for {{ $value | humanizeDuration }}.
          description: >-
            It fails, hangs, or is started by no host. `redismutex ls` shows its last run.
            If the job is retired, delete its record: see docs/guides/once.md#retiring-a-job.

  ## In your application
  - name: redismutex-application
    rules:
      # A non-blocking acquire counts as busy too, so the rule also asks for half a second of
      # waiting for each such failure.
      # A new series counts in full, because `increase` alone would miss its first value.
      - alert: RedismutexTimeouts
        expr: |
          0 < sum by (job, label) (
            (redismutex_busy_total unless redismutex_busy_total offset 5m)
            or increase(redismutex_busy_total[5m])
          ) < 2 * sum by (job, label) (
            (redismutex_wait_seconds_sum unless redismutex_wait_seconds_sum offset 5m)
            or increase(redismutex_wait_seconds_sum[5m])
          )
        labels:
          severity: warning
        annotations:
          summary: Waits for a lock time out in {{ $labels.job }} {{ $labels.label }}.
          description: "The error names the key and the holder. `redismutex ls` shows the queues."

      # The exporter has its own login and network, so it cannot see that those of an application fail.
      - alert: RedismutexUnavailable
        expr: sum by (job) (increase(redismutex_unavailable_total[2m])) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: Acquisitions in {{ $labels.job }} keep failing.
          description: "The application's log says why. Run `redismutex doctor` on its host, with its URL."

      # The series appears with the first loss of a process, which `increase` alone would miss.
      - alert: RedismutexLockLost
        expr: |
          increase(redismutex_lost_total[5m]) > 0
          or (redismutex_lost_total > 0 unless redismutex_lost_total offset 5m)
        labels:
          severity: critical
        annotations:
          summary: A lock was lost in {{ $labels.job }} {{ $labels.label }} on {{ $labels.instance }}.
          description: Two holders may have worked at once. The log of the process has the key and the reason.
