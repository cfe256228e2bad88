# Alerts about the health of the data, as the active controller sees it.
groups:
  - name: rangekeeper-cluster
    rules:
      - alert: KVShardsUnderReplicated
        expr: |2
            job:kvcontroller_shards:max{health="under_replicated"} > 0
          and
            delta(job:kvcontroller_shards:max{health="under_replicated"}[30m]) >= 0
        for: 30m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} shards are under-replicated"
          description: >-
            {{ $value }} shards are missing a live replica, and the count has not fallen in 30 minutes.
            {{- range printf `kvcontroller_finding_info{cluster=%q, code="RK011"}` $labels.cluster | query }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVShardsUnderReplicated.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVWritesKept
        # A new active controller starts from zero.
        expr: |2
            max by (job, cluster) (max_over_time(kvcontroller_kept_writes_age_seconds[5m])) > 3600
          unless on (cluster)
            (kvcontroller_kept_writes_age_seconds == 0 and min_over_time(kvcontroller_serving[5m]) == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Hinted handoff is {{ $value | humanizeDuration }} behind"
          description: >-
            Hints for quorum table replicas have been undelivered for {{ $value | humanizeDuration }}.
            With a sloppy quorum, they may be the only copy of these writes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWritesKept.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDeletesKept
        expr: max by (job, cluster) (kvcontroller_kept_deletes_age_seconds) > 3600
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Tombstones have been retained for {{ $value | humanizeDuration }}"
          description: >-
            Quorum tables have retained tombstones for {{ $value | humanizeDuration }} because a node
            has not acknowledged the deletes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDeletesKept.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVNodeUnwell
        expr: |2
            job:kvcontroller_nodes:max{state=~"ill|suspect|down"} > 0
          unless
            # KVNodeDown reports the nodes that Prometheus cannot reach either.
            job:kvcontroller_nodes:max{state="down"}
              <= on (cluster) group_left () count by (cluster) (up{job="kvnode"} == 0)
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} nodes are in state {{ $labels.state }}"
          description: >-
            The active controller has reported {{ $value }} nodes in state {{ $labels.state }} for five
            minutes. They are partitioned, degraded, or were retired without kvctl node remove.
            {{- range printf `kvcontroller_finding_info{cluster=%q, code=~"RK020|RK021|RK024"}` $labels.cluster | query }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVNodeUnwell.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVNodeFlapping
        expr: |2
          # A target label `node` renames the metric's own to `exported_node`.
          max by (job, cluster, node) (
            label_replace(kvcontroller_node_probation, "node", "$1", "exported_node", "(.+)")
          ) == 1
        for: 3m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} is flapping"
          description: >-
            {{ $labels.node }} has been on probation for three minutes after repeated crashes, freezes
            or stalls, or for an unreliable network. It is avoided as a leader. Unless the network is the
            cause, it will be replaced if the failures continue.
          runbook_url: "{{ $externalLabels.runbooks }}/KVNodeFlapping.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVLeaderChurn
        # Not by group: one that keeps electing would be nothing on the average of many. A restart
        # moves leaders too, yet not for so long.
        expr: job:kvcontroller_leader_changes:increase5m > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Frequent leader changes"
          description: >-
            Leaders have changed more than once a minute for 15 minutes ({{ $value | humanize }} times
            in the last five).
          runbook_url: "{{ $externalLabels.runbooks }}/KVLeaderChurn.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
