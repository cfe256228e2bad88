# Alerts about the health of the data, as the active controller sees it.
groups:
  - name: rangekeeper-cluster
    rules:
      - alert: KVShardsUnavailable
        expr: job:kvcontroller_shards:max{health="unavailable"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} shards are unavailable"
          description: >-
            {{ $value }} shards are in groups with no serving leader or too few live replicas. Requests
            to them wait, then fail.
          runbook_url: "{{ $externalLabels.runbooks }}/KVShardsUnavailable.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
      - alert: KVGroupsNoQuorum
        expr: job:kvcontroller_groups:max{health="no_quorum"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} groups have lost quorum"
          description: >-
            {{ $value }} groups lack a majority of live replicas and are unavailable until their nodes
            return.
          runbook_url: "{{ $externalLabels.runbooks }}/KVGroupsNoQuorum.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
      - alert: KVShardsUnderReplicated
        expr: |2
            job:kvcontroller_shards:max{health="under_replicated"} > 0
          and
            delta(job:kvcontroller_shards:max{health="under_replicated"}[30m]) >= 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} shards are under-replicated"
          description: >-
            {{ $value }} shards are missing a live replica, and the count has not fallen in 30 minutes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVShardsUnderReplicated.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVWritesKept
        # A new active controller starts from zero.
        expr: max without (instance) (max_over_time(kvcontroller_kept_writes_age_seconds[5m])) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Hinted handoff is {{ $value | humanizeDuration }} behind"
          description: >-
            Hints for quorum table replicas have been undelivered for {{ $value | humanizeDuration }}.
            With a sloppy quorum, they may be the only copy of these writes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWritesKept.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVDeletesKept
        expr: max without (instance) (kvcontroller_kept_deletes_age_seconds) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Tombstones have been retained for {{ $value | humanizeDuration }}"
          description: >-
            Quorum tables have retained tombstones for {{ $value | humanizeDuration }} because a node
            has not acknowledged the deletes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDeletesKept.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVNodeUnwell
        expr: |2
            job:kvcontroller_nodes:max{state=~"ill|suspect"} > 0
          or
            # Those that Prometheus misses too are KVNodeDown's.
            job:kvcontroller_nodes:max{state="down"} > scalar(count(up{job="kvnode"} == 0) or vector(0))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} nodes are in state {{ $labels.state }}"
          description: >-
            The active controller has reported {{ $value }} nodes in state {{ $labels.state }} for five
            minutes. They are partitioned, degraded, or were retired without kvctl node remove.
          runbook_url: "{{ $externalLabels.runbooks }}/KVNodeUnwell.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVNodeFlapping
        expr: max without (instance) (kvcontroller_node_probation) == 1
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} is flapping"
          description: >-
            {{ $labels.node }} has been on probation for three minutes after repeated crashes, freezes
            or stalls. It is avoided as a leader and will be replaced if the failures continue.
          runbook_url: "{{ $externalLabels.runbooks }}/KVNodeFlapping.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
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
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
