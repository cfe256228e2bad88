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
          summary: "A follower lags behind {{ $labels.instance }}"
          description: >-
            The slowest follower of a group that {{ $labels.instance }} leads lacks {{ $value |
            humanize }} log entries.
          runbook_url: "{{ $externalLabels.runbooks }}/KVReplicationLag.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVPeersUnreachable
        expr: |
          # A node that is down, or off for maintenance, is lost to all others, until it is forgotten. Without
          # an acting controller nobody reports which are: KVControllerNotServing fires, and this is quiet.
          kvnode_peers{state="lost"}
            > scalar(sum without (state) (job:kvcontroller_nodes:max{state=~"down|maintenance"}))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes"
          description: >-
            {{ $labels.instance }} has no connection to {{ $value }} other nodes, more than the
            controller finds down: suspect the network between nodes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVPeersUnreachable.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVWalFsyncSlow
        expr: instance:kvnode_wal_fsync_duration_seconds:p99_5m > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A disk of {{ $labels.instance }} syncs slowly"
          description: >-
            The slowest hundredth of the syncs of the log on {{ $labels.instance }} takes {{
            $value | humanizeDuration }} and more; every write waits for them.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWalFsyncSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVWalFsyncSlow
        expr: instance:kvnode_wal_fsync_duration_seconds:p99_5m > 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "A disk of {{ $labels.instance }} syncs very slowly"
          description: >-
            The slowest hundredth of the syncs of the log on {{ $labels.instance }} takes {{
            $value | humanizeDuration }} and more; every write waits for them.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWalFsyncSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVDiskFailed
        expr: kvnode_disk_failed == 1
        labels:
          severity: critical
        annotations:
          summary: "A disk of {{ $labels.instance }} failed"
          description: >-
            {{ $labels.disk }} of {{ $labels.instance }} answered with an error and is not used
            any more. The replicas on it are lost to their groups.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskFailed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVDiskLow
        expr: instance_disk:kvnode_disk_free:ratio < 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A disk of {{ $labels.instance }} is nearly full"
          description: >-
            {{ $labels.disk }} of {{ $labels.instance }} has {{ $value | humanizePercentage }}
            free.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskLow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVDiskLow
        expr: instance_disk:kvnode_disk_free:ratio < 0.08
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A disk of {{ $labels.instance }} is full soon"
          description: >-
            {{ $labels.disk }} of {{ $labels.instance }} has {{ $value | humanizePercentage }}
            free. A full disk takes deletions only.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskLow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVDiskFilling
        expr: |2
            predict_linear(kvnode_disk_free_bytes[4h], 4 * 3600) <= 0
          and
            instance_disk:kvnode_disk_free:ratio < 0.4
          and
            # A minute of samples foretells nothing.
            kvnode_disk_free_bytes offset 1h > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A disk of {{ $labels.instance }} is full within four hours"
          description: >-
            If {{ $labels.disk }} of {{ $labels.instance }} goes on filling as in the last four
            hours, it is full in the next four.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskFilling.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVWriteStall
        expr: sum without (disk, reason) (rate(kvnode_write_stall_seconds_total[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} holds writes back"
          description: >-
            The LSM engine of {{ $labels.instance }} held writes back for {{ $value |
            humanizePercentage }} of the time: flushes or compactions do not keep up.
          runbook_url: "{{ $externalLabels.runbooks }}/KVWriteStall.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVCompactionDebt
        expr: |2
            kvnode_compaction_pending_bytes > 16e9
          and
            deriv(kvnode_compaction_pending_bytes[1h]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Compaction falls behind on {{ $labels.instance }}"
          description: >-
            {{ $labels.disk }} of {{ $labels.instance }} has {{ $value | humanize1024 }}B to
            compact, and it becomes more.
          runbook_url: "{{ $externalLabels.runbooks }}/KVCompactionDebt.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVChecksumFailure
        expr: increase(kvnode_checksum_failures_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} read damaged bytes"
          description: >-
            {{ $value | humanize }} checksums did not match on {{ $labels.instance }} in the last
            hour ({{ $labels.source }}).
          runbook_url: "{{ $externalLabels.runbooks }}/KVChecksumFailure.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVScrubStale
        expr: |2
            time() - kvnode_scrub_last_success_timestamp_seconds
          > on (job, instance) group_left ()
            (2 * kvnode_scrub_period_seconds > 0)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A disk of {{ $labels.instance }} has not been checked for long"
          description: >-
            Everything on {{ $labels.disk }} of {{ $labels.instance }} was last found whole {{
            $value | humanizeDuration }} ago, more than twice scrub.period. Damage there is
            found when it is needed.
          runbook_url: "{{ $externalLabels.runbooks }}/KVScrubStale.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ end }}"
      - alert: KVRequestsShed
        expr: |2
            instance:kvnode_requests_shed:ratio_rate5m > 0.01
          or
            instance:kvrouter_requests_shed:ratio_rate5m > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses requests"
          description: >-
            {{ $labels.instance }} ({{ $labels.job }}) refused {{ $value | humanizePercentage }}
            of the requests because a queue was full.
          runbook_url: "{{ $externalLabels.runbooks }}/KVRequestsShed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
