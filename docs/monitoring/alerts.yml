# Alerts for `redismutex exporter`. Change the times to what your jobs take.
groups:
  - name: redismutex
    rules:
      - alert: RedismutexServerDown
        expr: redismutex_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The server of the locks does not answer.
          description: No lock can be taken. Holders lose theirs when their leases end.

      - alert: RedismutexLongWait
        expr: redismutex_longest_wait_seconds > 900
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Somebody has waited for a lock of {{ $labels.prefix }} for {{ $value | humanizeDuration }}.
          description: "`redismutex top` shows who holds it. A holder that hangs keeps it for as long as it lives."

      - alert: RedismutexLongHold
        expr: redismutex_longest_hold_seconds > 6 * 3600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A lock of {{ $labels.prefix }} has been held for {{ $value | humanizeDuration }}.
          description: Its holder lives, for it renews the lock, but it may hang. `redismutex run --max-hold` ends such a job.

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
            max_over_time(redismutex_once_last_success_timestamp_seconds[7d])
            or min_over_time(redismutex_once_last_start_timestamp_seconds[7d])
          ) > 26 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The job {{ $labels.key }} has not succeeded for {{ $value | humanizeDuration }}.
          description: It fails, hangs, or is started by no host. `redismutex ls` shows its last run.
