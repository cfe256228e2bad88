# Alerts about the controllers and the operations that they carry out.
groups:
  - name: rangekeeper-controller
    rules:
      - alert: KVControllerQuorumAtRisk
        expr: |2
            kvcontroller_metadata_members_reachable <= floor(kvcontroller_metadata_members / 2) + 1
          and
            kvcontroller_metadata_members > 1
          and on (job, cluster, instance)
            # A target label `role` renames the metric's own to `exported_role`.
            (
                kvcontroller_metadata_role{role="leader", exported_role=""}
              or
                kvcontroller_metadata_role{exported_role="leader"}
            ) == 1
        # Longer than KVControllerDown, which inhibits it.
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "Controller quorum is at risk"
          description: >-
            The active controller, {{ $labels.instance }}, reaches only {{ $value }} controllers,
            including itself. One more failure stops the control plane.
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerQuorumAtRisk.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVControllerDown
        expr: up{job="kvcontrollerd"} == 0
        for: 2m
        keep_firing_for: 90s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: >-
            Controller {{ $labels.instance }} of cluster {{ or $labels.cluster $externalLabels.cluster }} could not be
            scraped for 2 minutes. Another controller takes over if enough remain.
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerDown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVControllerTwoLeaders
        expr: sum by (job, cluster) (kvcontroller_is_leader) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} controllers are active at once"
          description: >-
            {{ $value }} controllers have reported themselves active for a minute. This indicates a bug,
            or an old controller running after a metadata restore.
            {{- range printf `kvcontroller_is_leader{cluster=%q} == 1` $labels.cluster | query | sortByLabel "instance" }}
            {{ .Labels.instance }} is active.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerTwoLeaders.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVReconcileStuck
        expr: |
          time() - max by (job, cluster) (kvcontroller_reconcile_last_success_timestamp_seconds) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The reconcile loop is stuck"
          description: >-
            The active controller last reconciled the cluster {{ $value | humanizeDuration }} ago.
            Repair and operations have stopped.
            {{- range printf `kvcontroller_is_leader{cluster=%q} == 1` $labels.cluster | query | sortByLabel "instance" }}
            {{ .Labels.instance }} is active.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVReconcileStuck.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVOperationStuck
        expr: |2
            sum by (job, cluster) (
                job:kvcontroller_operations_in_flight:max
              unless
                sum by (job, cluster, kind) (increase(kvcontroller_operations_total[1h])) > 0
              unless
                # Sub-operations count as progress of their parent.
                (
                    job:kvcontroller_operations_in_flight:max{kind=~"replaceNode|drain|rebalance"}
                  and on (job, cluster)
                    sum by (job, cluster) (
                      increase(kvcontroller_operations_total{kind=~"replaceReplica|move|transfer"}[1h])
                    ) > 0
                )
              unless
                # Large replicas and shards take long to copy.
                (
                    job:kvcontroller_operations_in_flight:max{kind=~"replace.*|addReplica|drain|rebalance"}
                  and on (cluster)
                    sum by (cluster) (increase(kvnode_snapshot_bytes_total{direction="received"}[1h])) > 0
                )
              unless
                (
                    job:kvcontroller_operations_in_flight:max{kind=~"split|move|merge|rebalance"}
                  and on (job, cluster)
                    sum by (job, cluster) (increase(kvcontroller_copied_bytes_total[1h])) > 0
                )
            )
          >
            max by (job, cluster) (kvcontroller_operations_paused)
          unless on (cluster)
            # Controllers that export the health model track each operation: see health.yml.
            kvcontroller_health
        for: 1h
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} operations are stuck"
          description: >-
            {{ $value }} operations have copied nothing for an hour, and none of their kind has
            finished. At least one is not paused.
          runbook_url: "{{ $externalLabels.runbooks }}/KVOperationStuck.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVOperationFailed
        expr: |
          sum by (job, cluster, kind) (increase(kvcontroller_operations_total{result="failed"}[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Operation failed: {{ $labels.kind }}"
          description: >-
            An operation of kind {{ $labels.kind }} failed within the last hour.
          runbook_url: "{{ $externalLabels.runbooks }}/KVOperationFailed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDomainMajority
        # The window bridges a change of the active controller.
        expr: |
          max by (job, cluster, domain, avoidable) (max_over_time(kvcontroller_groups_domain_majority[2m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} groups depend on a single {{ $labels.domain }}"
          description: >-
            {{ $value }} groups have a majority of their replicas in one {{ $labels.domain }} and lose
            quorum if it fails. Run kvctl doctor to identify it.
            {{- range printf `kvcontroller_finding_info{cluster=%q, code="RK036"}` $labels.cluster | query }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVDomainMajority.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVSparePoolEmpty
        # A new active controller has to count first.
        expr: |2
            max by (job, cluster) (max_over_time(kvcontroller_replicas_irreplaceable[5m])) > 0
          unless on (cluster)
            (kvcontroller_replicas_irreplaceable == 0 and min_over_time(kvcontroller_serving[5m]) == 1)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "No spare capacity for {{ $value }} replicas"
          description: >-
            {{ $value }} replicas could not be rebuilt after a node failure. There is no spare, and
            every other node is in the same group or lacks space.
          runbook_url: "{{ $externalLabels.runbooks }}/KVSparePoolEmpty.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVMetadataSyncSlow
        expr: |
          histogram_quantile(0.99, rate(kvcontroller_metadata_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Metadata fsync is slow on {{ $labels.instance }}"
          description: >-
            The p99 fsync latency of the metadata log on {{ $labels.instance }} is
            {{ $value | humanizeDuration }}.
          runbook_url: "{{ $externalLabels.runbooks }}/KVMetadataSyncSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVBackupBehind
        expr: max by (job, cluster) (kvcontroller_backup_lag_seconds) > 60
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Metadata backup is lagging"
          description: >-
            The metadata backup is {{ $value | humanizeDuration }} behind. A restore would start from
            older metadata.
          runbook_url: "{{ $externalLabels.runbooks }}/KVBackupBehind.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVBackupDamaged
        expr: max by (job, cluster) (kvcontroller_backup_verify_findings) > 0
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Metadata backup is corrupt"
          description: >-
            The last verification found {{ $value }} problems: corrupt objects or revisions that cannot
            be restored.
          runbook_url: "{{ $externalLabels.runbooks }}/KVBackupDamaged.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDataBackupBehind
        expr: >-
          max by (job, cluster) (kv_data_backup_risk_seconds{job="kvcontrollerd"} > 2
            unless kv_data_backup_risk_seconds <= kv_data_backup_objective_seconds)
        for: 1m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Data backup is lagging"
          description: >-
            A group's data backup is {{ $value | humanizeDuration }} behind. Losing all nodes would lose
            these writes.
            {{- range printf `kvcontroller_finding_info{cluster=%q, code="RK062"}` $labels.cluster | query }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupBehind.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDataBackupGap
        expr: max by (job, cluster) (kv_data_backup_gap_seconds{job="kvcontrollerd"}) > 0
        for: 15m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Data backup has a gap"
          description: >-
            Some tables cannot be restored to any point in the last {{ $value | humanizeDuration }}.
            Changes never reached the backup, and new copies are not complete yet.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupGap.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDataBackupDamaged
        expr: max by (job, cluster) (kv_data_backup_verify_findings{job="kvcontrollerd"}) > 0
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Data backup is corrupt"
          description: >-
            The last verification of the data backup found {{ $value }} corrupt or missing objects.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupDamaged.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVMetadataStoreDown
        expr: kvcontroller_etcd_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "etcd is unavailable to {{ $labels.instance }}"
          description: >-
            etcd has been unavailable to {{ $labels.instance }} for two minutes, so that controller
            cannot be active. Reads, writes and leader elections continue.
          runbook_url: "{{ $externalLabels.runbooks }}/KVMetadataStoreDown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVMetadataWentBack
        expr: kvcontroller_metadata_outdated == 1 or kvcontroller_etcd_history_lost == 1
        keep_firing_for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The metadata was rolled back or lost"
          description: >-
            {{ $labels.instance }} found stale or missing metadata and stays inactive. Reads and
            writes continue; table creation, moves and repair need a metadata restore.
          runbook_url: "{{ $externalLabels.runbooks }}/KVMetadataWentBack.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
