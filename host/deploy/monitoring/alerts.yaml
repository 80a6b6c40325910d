# Alert rules for Prometheus. host/docs/operations.md says for each what it means and what to do.
#
# Each rule reads a gauge, so that it fires for as long as its cause lasts. It drops only the labels
# that differ between the processes of one deployment, so that a takeover does not reset its timer.
# Those include the pod labels that a rollout changes, in case Prometheus copies them.
# If your processes differ in another label, add it to each list that begins with `instance`.
groups:
  - name: mz-wasm-sink
    rules:
      - alert: MzSinkStuck
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart, reason) (mz_sink_stuck) == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} is not delivering: {{ $same := `` }}{{ range $name, $text := $labels }}{{ $same = printf `%s%s=%q,` $same $name $text }}{{ end }}{{ range printf `max by (reason) (mz_sink_stuck{%s}) == 1` $same | query }}{{ .Labels.reason }} {{ end }}"
          runbook: host/docs/operations.md#mzsinkstuck
      - alert: MzSinkHistoryEnds
        expr: 0 < min without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (mz_sink_history_left_seconds unless ignoring (state) mz_sink_state{state="standing-by"}) < 1800 and ignoring (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart, state) mz_sink_health{state=~"paused|stuck|failed"}
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} needs a new snapshot in {{ $value | humanizeDuration }}"
          runbook: host/docs/operations.md#mzsinkhistoryends
      - alert: MzSinkPausedLong
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (mz_sink_state{state="paused"}) == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} is still paused"
          runbook: host/docs/operations.md#mzsinkpausedlong
      - alert: MzSinkLagging
        expr: min without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (mz_sink_lag_seconds) > 300 and ignoring (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart, state) mz_sink_health{state=~"behind|stuck|failed"}
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} is {{ $value | humanizeDuration }} behind"
          runbook: host/docs/operations.md#mzsinklagging
      # The range bridges a restart of the process.
      - alert: MzSinkDeadLetters
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (last_over_time(mz_sink_undelivered_dead_letters[2m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} has {{ $value }} dead letters that its target still lacks"
          runbook: host/docs/operations.md#mzsinkdeadletters
      - alert: MzSinkChangeRefused
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (mz_sink_change_refused) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} runs a previous version, because its files were refused"
          runbook: host/docs/operations.md#mzsinkchangerefused
      - alert: MzSinkTargetDiffers
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (mz_sink_verification_differences unless ignoring (state) mz_sink_state{state="standing-by"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} has {{ $value }} wrong rows in its target"
          runbook: host/docs/operations.md#mzsinktargetdiffers
      - alert: MzSinkUnverified
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (mz_sink_verification_failed unless ignoring (state) mz_sink_state{state=~"paused|standing-by"}) == 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} cannot compare its target with its views"
          runbook: host/docs/operations.md#mzsinkunverified
      - alert: MzSinkClockSkew
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (abs(mz_sink_clock_skew_seconds)) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of the machine that runs {{ $labels.tenant }}/{{ $labels.sink }} is off by {{ $value | humanizeDuration }}"
          runbook: host/docs/operations.md#mzsinkclockskew
      - alert: MzSinkNearMemoryLimit
        expr: max without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) (mz_sink_component_memory_bytes / mz_sink_component_memory_limit_bytes) > 0.9
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.tenant }}/{{ $labels.sink }} has used {{ $value | humanizePercentage }} of its memory"
          runbook: host/docs/operations.md#mzsinknearmemorylimit
      # The other alerts need a running process. A deleted pod leaves no `up` series behind, so the
      # first part finds deployments that had sinks in the last day. It keeps the labels that name a
      # pod of a StatefulSet, because that pod may be a shard. The second part finds single processes
      # whose sinks no other process reports.
      - alert: MzSinkDown
        expr: (group without (instance, pod, node, pod_template_hash, controller_revision_hash, app_kubernetes_io_version, helm_sh_chart, tenant, sink) (last_over_time(mz_sink_commits_total[1d]) unless ignoring (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) mz_sink_commits_total) unless ignoring (instance, pod, node, pod_template_hash, controller_revision_hash, app_kubernetes_io_version, helm_sh_chart) up == 1 unless ignoring (instance, pod, node, pod_template_hash, controller_revision_hash, app_kubernetes_io_version, helm_sh_chart, tenant, sink) mz_sink_commits_total) or (up == 0 and on (job, instance) (last_over_time(mz_sink_commits_total[1d]) unless ignoring (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, app_kubernetes_io_version, helm_sh_chart) mz_sink_commits_total))
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }} is down, so its sinks may have stopped and their statuses are stale"
          runbook: host/docs/operations.md#mzsinkdown
