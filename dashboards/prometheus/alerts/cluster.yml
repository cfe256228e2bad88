# Alerts about the health of the data, as the acting controller sees it.
groups:
  - name: rangekeeper-cluster
    rules:
      - alert: KVShardsUnavailable
        expr: job:kvcontroller_shards:max{health="unavailable"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} shards are not served"
          description: >-
            {{ $value }} shards are in groups that have no serving leader, or too few live owners.
            Requests to them wait, then fail.
          runbook_url: "{{ $externalLabels.runbooks }}/KVShardsUnavailable.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
      - alert: KVGroupsNoQuorum
        expr: job:kvcontroller_groups:max{health="no_quorum"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} groups lost their majority"
          description: >-
            {{ $value }} groups have fewer live replicas than a majority. They serve nothing until
            nodes come back.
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
          summary: "{{ $value }} shards lack a replica"
          description: >-
            {{ $value }} shards are in groups that lack a live replica, and in 30 minutes they
            became no fewer.
          runbook_url: "{{ $externalLabels.runbooks }}/KVShardsUnderReplicated.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVWritesKept
        # A new acting controller starts from zero.
        expr: max without (instance) (max_over_time(kvcontroller_kept_writes_age_seconds[5m])) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Substitutes keep writes for {{ $value | humanizeDuration }}"
          description: >-
            Owners of tables without a leader have not taken writes for {{ $value | humanizeDuration }}:
            substitutes keep them. With a sloppy table there may be no other copy.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWritesKept.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVDeletesKept
        expr: max without (instance) (kvcontroller_kept_deletes_age_seconds) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Deletes take up room for {{ $value | humanizeDuration }}"
          description: >-
            Owners of tables without a leader have to remember deletes of {{ $value | humanizeDuration }}
            ago, since some node has not confirmed them.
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
          summary: "The controller finds {{ $value }} nodes {{ $labels.state }}"
          description: >-
            The acting controller has found {{ $value }} nodes {{ $labels.state }} for five minutes,
            and Prometheus does not miss as many: they are cut off, slow, or were never forgotten.
          runbook_url: "{{ $externalLabels.runbooks }}/KVNodeUnwell.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVNodeFlapping
        expr: max without (instance) (kvcontroller_node_probation) == 1
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} keeps failing"
          description: >-
            {{ $labels.node }} has been on probation for three minutes, after repeated crashes, freezes or
            stalls. It gets no leaders, and is replaced if the failures continue.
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
          summary: "Leaders keep changing"
          description: >-
            Groups have changed their leaders more than once a minute for 15 minutes, {{ $value |
            humanize }} times in the last five.
          runbook_url: "{{ $externalLabels.runbooks }}/KVLeaderChurn.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
