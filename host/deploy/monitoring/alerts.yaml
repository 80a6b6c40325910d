# Alert rules for Prometheus. host/docs/operations.md says for each what it means and what to do.
groups:
  - name: mz-wasm-sink
    rules:
      - alert: MzSinkStuck
        expr: max by (tenant, sink, reason) (mz_sink_stuck) == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} is not delivering: {{ $labels.reason }}"
          runbook: host/docs/operations.md#mzsinkstuck
      - alert: MzSinkHistoryEnds
        expr: 0 < mz_sink_history_left_seconds < 1800 and on (tenant, sink) (mz_sink_state{state=~"paused|restarting|failed"} == 1 or mz_sink_stuck == 1)
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} needs a new snapshot in {{ $value | humanizeDuration }}"
          runbook: host/docs/operations.md#mzsinkhistoryends
      - alert: MzSinkPausedLong
        expr: mz_sink_state{state="paused"} == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} is still paused"
          runbook: host/docs/operations.md#mzsinkpausedlong
      - alert: MzSinkLagging
        expr: mz_sink_lag_seconds > 300 unless ignoring (state) mz_sink_state{state=~"paused|standing-by"}
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} is {{ $value | humanizeDuration }} behind"
          runbook: host/docs/operations.md#mzsinklagging
      - alert: MzSinkDeadLetters
        expr: sum by (tenant, sink) (increase(mz_sink_dead_letters_total[15m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} has rejected rows"
          runbook: host/docs/operations.md#mzsinkdeadletters
      - alert: MzSinkTargetDiffers
        expr: mz_sink_verification_differences > 0 unless ignoring (state) mz_sink_state{state="standing-by"}
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} has {{ $value }} wrong rows in its target"
          runbook: host/docs/operations.md#mzsinktargetdiffers
      - alert: MzSinkUnverified
        expr: mz_sink_verification_failed == 1 unless ignoring (state) mz_sink_state{state=~"paused|standing-by"}
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} cannot compare its target with its views"
          runbook: host/docs/operations.md#mzsinkunverified
      - alert: MzSinkNearMemoryLimit
        expr: mz_sink_component_memory_bytes / mz_sink_component_memory_limit_bytes > 0.9
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} has used {{ $value | humanizePercentage }} of its memory"
          runbook: host/docs/operations.md#mzsinknearmemorylimit
      # The other alerts need a running process. A deleted pod leaves no `up` series behind, so the
      # first part finds jobs that had sinks in the last day, and the second part single processes.
      - alert: MzSinkDown
        expr: (group by (job) (last_over_time(mz_sink_commits_total[1d])) unless on (job) up == 1) or (up == 0 and on (job, instance) last_over_time(mz_sink_commits_total[1d]))
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }} is down, so its sinks may have stopped and their statuses are stale"
          runbook: host/docs/operations.md#mzsinkdown
