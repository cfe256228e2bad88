# Alerts about single nodes and their disks: causes, not symptoms. None of them pages unless data is at
# risk, or clients must wait for it.
groups:
  - name: rangekeeper-node
    rules:
      - alert: KVReplicationLag
        expr: kvnode_replication_lag_entries > 100000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A follower of {{ $labels.instance }} is lagging"
          description: >-
            The slowest follower of a group led by {{ $labels.instance }} is {{ $value | humanize }} log
            entries behind.
          runbook_url: "{{ $externalLabels.runbooks }}/KVReplicationLag.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVPeersUnreachable
        expr: |
          # A node that is down, or off for maintenance, is lost to all others, until it is removed. Without
          # an active controller node states are unknown: KVControllerNotServing fires, and this is quiet.
          kvnode_peers{state="lost"}
            > on (cluster) group_left ()
              sum by (cluster) (job:kvcontroller_nodes:max{state=~"down|maintenance"})
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes"
          description: >-
            {{ $labels.instance }} has lost {{ $value }} peers, more than the controller reports down.
            Check for a network partition.
            {{- range printf `kvcontroller_finding_info{cluster=%q, code="RK026"}` $labels.cluster | query }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVPeersUnreachable.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVWalFsyncSlow
        expr: instance:kvnode_wal_fsync_duration_seconds:p99_5m > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "WAL fsync is slow on {{ $labels.instance }}"
          description: >-
            The p99 WAL fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }},
            which delays writes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWalFsyncSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVWalFsyncSlow
        expr: |2
            instance:kvnode_wal_fsync_duration_seconds:p99_5m > 1
          unless on (cluster)
            # Remains a warning if its effect on clients has paged first.
            (
                ALERTS{alertname=~"KVErrorBudgetFast|KVLatencyBudget", alertstate="firing"}
              unless on (cluster)
                ALERTS{alertname="KVWalFsyncSlow", alertstate="firing", severity="critical"}
            )
        for: 10m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "WAL fsync is very slow on {{ $labels.instance }}"
          description: >-
            The p99 WAL fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }},
            which delays writes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWalFsyncSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDiskFailed
        expr: kvnode_disk_failed == 1
        keep_firing_for: 3m
        labels:
          # Repair rebuilds the replicas. KVShardsUnavailable pages if a group has lost too many.
          severity: warning
        annotations:
          summary: "A disk has failed on {{ $labels.instance }}"
          description: >-
            {{ $labels.disk }} on {{ $labels.instance }} returned an error and is out of service. Its
            replicas are lost.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskFailed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDiskLow
        expr: |2
            instance_disk:kvnode_disk_free:ratio < 0.15
          or
            label_replace(kvnode_disk_inodes_free / kvnode_disk_inodes < 0.15, "resource", "inodes", "", "")
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Disk space is low on {{ $labels.instance }}"
          description: >-
            {{ $labels.disk }} on {{ $labels.instance }} has {{ $value | humanizePercentage }}
            {{- with $labels.resource }} of its {{ . }}{{ end }} free.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskLow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDiskLow
        expr: |2
            instance_disk:kvnode_disk_free:ratio < 0.08
          or
            label_replace(kvnode_disk_inodes_free / kvnode_disk_inodes < 0.08, "resource", "inodes", "", "")
        # Shorter than KVErrorBudgetFast, so that a full disk pages before its errors do.
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Disk space is critically low on {{ $labels.instance }}"
          description: >-
            {{ $labels.disk }} on {{ $labels.instance }} has {{ $value | humanizePercentage }}
            {{- with $labels.resource }} of its {{ . }}{{ end }} free. A full disk accepts only deletes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskLow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDiskFilling
        expr: |2
            predict_linear(kvnode_disk_free_bytes[4h], 4 * 3600) <= 0
          and
            instance_disk:kvnode_disk_free:ratio < 0.4
          and
            # A minute of samples is too little for a forecast.
            kvnode_disk_free_bytes offset 1h > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A disk on {{ $labels.instance }} will be full within four hours"
          description: >-
            At the rate of the last four hours, {{ $labels.disk }} on {{ $labels.instance }} will fill
            in the next four.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskFilling.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVWriteStall
        expr: sum without (disk, reason) (rate(kvnode_write_stall_seconds_total[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Writes are stalling on {{ $labels.instance }}"
          description: >-
            The LSM engine on {{ $labels.instance }} stalled writes {{ $value | humanizePercentage }} of
            the time because flushes or compactions cannot keep up.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWriteStall.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVCompactionDebt
        expr: |2
            kvnode_compaction_pending_bytes > 16e9
          and
            deriv(kvnode_compaction_pending_bytes[1h]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Compaction backlog is growing on {{ $labels.instance }}"
          description: >-
            {{ $labels.disk }} on {{ $labels.instance }} has a growing compaction backlog of
            {{ $value | humanize1024 }}B.
          runbook_url: "{{ $externalLabels.runbooks }}/KVCompactionDebt.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVChecksumFailure
        expr: |2
            increase(kvnode_checksum_failures_total[1h]) > 0
          unless
            # Resolves once the failed disk has been replaced.
            (
                increase(kvnode_checksum_failures_total{source!="network"}[1h])
              and on (job, cluster, instance)
                max_over_time(kvnode_disk_failed[1h]) == 1
              unless on (job, cluster, instance)
                kvnode_disk_failed == 1
            )
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Checksum mismatch on {{ $labels.instance }}"
          description: >-
            {{ $labels.instance }} had {{ $value | humanize }} checksum failures in the last hour
            (source: {{ $labels.source }}).
          runbook_url: "{{ $externalLabels.runbooks }}/KVChecksumFailure.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVScrubStale
        expr: |2
            time() - kvnode_scrub_last_success_timestamp_seconds
          > on (job, cluster, instance) group_left ()
            (2 * kvnode_scrub_period_seconds > 0)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A disk scrub is overdue on {{ $labels.instance }}"
          description: >-
            {{ $labels.disk }} on {{ $labels.instance }} last passed a scrub
            {{ $value | humanizeDuration }} ago, more than twice scrub.period. Latent corruption may go
            undetected.
          runbook_url: "{{ $externalLabels.runbooks }}/KVScrubStale.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVRequestsShed
        expr: |2
            instance:kvnode_requests_shed:ratio_rate5m > 0.01
          or
            instance:kvrouter_requests_shed:ratio_rate5m > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is shedding load"
          description: >-
            {{ $labels.instance }} ({{ $labels.job }}) rejected {{ $value | humanizePercentage }} of
            requests because a queue was full.
          runbook_url: "{{ $externalLabels.runbooks }}/KVRequestsShed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
