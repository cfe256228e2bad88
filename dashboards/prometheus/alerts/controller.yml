# Alerts about the controllers and the operations that they carry out.
groups:
  - name: rangekeeper-controller
    rules:
      - alert: KVControllerQuorumAtRisk
        expr: |2
            kvcontroller_metadata_members_reachable <= floor(kvcontroller_metadata_members / 2) + 1
          and
            kvcontroller_metadata_members > 1
          and on (job, instance)
            kvcontroller_metadata_role{role="leader"} == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "One more lost controller stops the control plane"
          description: >-
            Only {{ $value }} controllers answer the acting one, {{ $labels.instance }}: an exact
            majority.
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerQuorumAtRisk.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVControllerNoQuorum
        expr: |2
            sum without (instance) (up{job="kvcontrollerd"})
          <=
            floor(count without (instance) (up{job="kvcontrollerd"}) / 2)
          unless
            # One that acts has its majority, whatever Prometheus reaches.
            max without (instance) (kvcontroller_serving) == 1
          unless
            # With metadata in etcd one controller is enough.
            count without (instance) (kvcontroller_etcd_up)
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "A majority of the controllers is gone"
          description: >-
            Only {{ $value }} controllers answer, which is no majority. Data is served and leaders
            are replaced, but nothing is created, moved or repaired.
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerNoQuorum.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVControllerDown
        expr: up{job="kvcontrollerd"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: >-
            The controller {{ $labels.instance }} of cluster {{ $externalLabels.cluster }} could not
            be scraped for 2 minutes. Others act in its place, as long as there are.
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerDown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVControllerNotServing
        expr: |2
            max without (instance) (kvcontroller_serving) == 0
          or
            absent(kvcontroller_serving)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No controller acts"
          description: >-
            No controller has acted for a minute. Data is served and leaders are replaced, but
            nothing is created, moved or repaired.
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerNotServing.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVControllerTwoLeaders
        expr: sum without (instance) (kvcontroller_is_leader) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} controllers act at once"
          description: >-
            {{ $value }} controllers have claimed to act for a minute. Only one can write, but this
            must not happen.
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerTwoLeaders.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVReconcileStuck
        expr: |
          time() - max without (instance) (kvcontroller_reconcile_last_success_timestamp_seconds) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The acting controller does not check the cluster"
          description: >-
            The acting controller last checked the cluster {{ $value | humanizeDuration }} ago;
            it does so many times a second. Nothing is repaired.
          runbook_url: "{{ $externalLabels.runbooks }}/KVReconcileStuck.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVOperationStuck
        expr: |2
            sum without (kind) (
                job:kvcontroller_operations_in_flight:max
              unless
                sum without (instance, result) (increase(kvcontroller_operations_total[1h])) > 0
              unless
                # What has parts gets on by them.
                (
                    job:kvcontroller_operations_in_flight:max{kind=~"replaceNode|drain|rebalance"}
                  and on (job)
                    sum without (instance, kind, result) (
                      increase(kvcontroller_operations_total{kind=~"replaceReplica|move|transfer"}[1h])
                    ) > 0
                )
              unless
                # Large replicas and shards are long under way.
                (
                    job:kvcontroller_operations_in_flight:max{kind=~"replace.*|addReplica|drain|rebalance"}
                  and on ()
                    sum(increase(kvnode_snapshot_bytes_total{direction="received"}[1h])) > 0
                )
              unless
                (
                    job:kvcontroller_operations_in_flight:max{kind=~"split|move|merge|rebalance"}
                  and on (job)
                    sum without (instance) (increase(kvcontroller_copied_bytes_total[1h])) > 0
                )
            )
          >
            max without (instance) (kvcontroller_operations_paused)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} operations make no progress"
          description: >-
            {{ $value }} operations are under way, and in an hour none of their kinds has ended and
            nothing was copied for them. Not all of them are paused.
          runbook_url: "{{ $externalLabels.runbooks }}/KVOperationStuck.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVOperationFailed
        expr: |
          sum without (instance, result) (increase(kvcontroller_operations_total{result="failed"}[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "An operation failed: {{ $labels.kind }}"
          description: >-
            An operation of kind {{ $labels.kind }} failed within the last hour.
          runbook_url: "{{ $externalLabels.runbooks }}/KVOperationFailed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVDomainMajority
        # The window bridges a change of the acting controller.
        expr: max without (instance) (max_over_time(kvcontroller_groups_domain_majority[2m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} groups depend on a single {{ $labels.domain }}"
          description: >-
            {{ $value }} groups have a majority of their replicas in one {{ $labels.domain }}, and stop
            if it fails. kvctl doctor names it.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDomainMajority.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVSparePoolEmpty
        # A new acting controller has to count first.
        expr: max without (instance) (max_over_time(kvcontroller_replicas_irreplaceable[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "No node could take over {{ $value }} replicas"
          description: >-
            If the node of one of these {{ $value }} replicas failed, nobody could take it over: there
            is no spare, and every other node has a replica of the same group or lacks room.
          runbook_url: "{{ $externalLabels.runbooks }}/KVSparePoolEmpty.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVMetadataSyncSlow
        expr: |
          histogram_quantile(0.99, rate(kvcontroller_metadata_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The metadata disk of {{ $labels.instance }} is slow"
          description: >-
            The slowest hundredth of the syncs of the metadata log on {{ $labels.instance }} takes
            {{ $value | humanizeDuration }} and more.
          runbook_url: "{{ $externalLabels.runbooks }}/KVMetadataSyncSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVBackupBehind
        expr: max without (instance) (kvcontroller_backup_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The backup of the metadata is behind"
          description: >-
            Changes of the metadata are not in the backup since {{ $value | humanizeDuration }}. If
            all controllers were lost now, a restore would begin from an older state.
          runbook_url: "{{ $externalLabels.runbooks }}/KVBackupBehind.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVBackupDamaged
        expr: max without (instance) (kvcontroller_backup_verify_findings) > 0
        labels:
          severity: warning
        annotations:
          summary: "The backup of the metadata is damaged"
          description: >-
            The last verification of the backup has {{ $value }} findings: objects that are damaged, or
            revisions that cannot be restored any more.
          runbook_url: "{{ $externalLabels.runbooks }}/KVBackupDamaged.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVDataBackupBehind
        expr: max without (instance) (kv_data_backup_risk_seconds) > 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The backup of the data is behind"
          description: >-
            The last {{ $value | humanizeDuration }} of writes to some group are not in the backup of the
            data: they would be lost with all nodes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupBehind.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVDataBackupGap
        expr: max without (instance) (kv_data_backup_gap_seconds) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Some tables cannot be restored as they are now"
          description: >-
            Changes did not reach the backup of the data, and copies that lead on from there are not taken yet:
            no moment of the last {{ $value | humanizeDuration }} can be restored of some tables.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupGap.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVDataBackupDamaged
        expr: max without (instance) (kv_data_backup_verify_findings) > 0
        labels:
          severity: warning
        annotations:
          summary: "The backup of the data is damaged"
          description: >-
            The last verification of the backup of the data found {{ $value }} objects damaged or missing.
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupDamaged.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVMetadataStoreDown
        expr: kvcontroller_etcd_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "etcd does not answer {{ $labels.instance }}"
          description: >-
            No endpoint of etcd has answered the controller {{ $labels.instance }} for two minutes:
            it cannot act. Data is served and leaders are replaced without it.
          runbook_url: "{{ $externalLabels.runbooks }}/KVMetadataStoreDown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
      - alert: KVMetadataWentBack
        expr: kvcontroller_etcd_history_lost == 1
        labels:
          severity: critical
        annotations:
          summary: "The metadata in etcd is not the newest any more, or gone"
          description: >-
            The controller {{ $labels.instance }} found older metadata in etcd than it had seen, or
            none, and decides nothing. Data is served; metadata must be restored before anything is
            created, moved or repaired.
          runbook_url: "{{ $externalLabels.runbooks }}/KVMetadataWentBack.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ end }}"
