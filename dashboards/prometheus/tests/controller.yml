# A firing and a quiet case for every alert of alerts/controller.yml: promtool test rules controller.yml
rule_files: [../rules/cluster.yml, ../alerts/controller.yml]
evaluation_interval: 1m
tests:
  - name: KVControllerQuorumAtRisk fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_metadata_members_reachable{job="kvcontrollerd", instance="controller-1"}'
        values: '3 3 2x3'
      - series: 'kvcontroller_metadata_members{job="kvcontrollerd", instance="controller-1"}'
        values: '3x5'
      - series: 'kvcontroller_metadata_role{job="kvcontrollerd", instance="controller-1", role="leader"}'
        values: '1x5'
      - series: 'kvcontroller_metadata_members_reachable{job="kvcontrollerd", instance="controller-2"}'
        values: '2x5'
      - series: 'kvcontroller_metadata_members{job="kvcontrollerd", instance="controller-2"}'
        values: '3x5'
      - series: 'kvcontroller_metadata_role{job="kvcontrollerd", instance="controller-2", role="leader"}'
        values: '0x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerQuorumAtRisk", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVControllerQuorumAtRisk", alertstate="firing", severity="warning", instance="controller-1", job="kvcontrollerd"}'
            value: 1
  - name: KVControllerQuorumAtRisk is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_metadata_members_reachable{job="kvcontrollerd", instance="controller-1"}'
        values: '3x5'
      - series: 'kvcontroller_metadata_members{job="kvcontrollerd", instance="controller-1"}'
        values: '3x5'
      - series: 'kvcontroller_metadata_role{job="kvcontrollerd", instance="controller-1", role="leader"}'
        values: '1x5'
      - series: 'kvcontroller_metadata_members_reachable{job="kvcontrollerd", instance="controller-2"}'
        values: '2x5'
      - series: 'kvcontroller_metadata_members{job="kvcontrollerd", instance="controller-2"}'
        values: '3x5'
      - series: 'kvcontroller_metadata_role{job="kvcontrollerd", instance="controller-2", role="leader"}'
        values: '0x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerQuorumAtRisk", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVControllerDown fires
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x5'
      - series: 'up{job="kvcontrollerd", instance="controller-2"}'
        values: '1 1 0x3'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVControllerDown", alertstate="firing", severity="warning", instance="controller-2", job="kvcontrollerd"}'
            value: 1
  - name: KVControllerDown is quiet
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0 0 1 1 1'
      - series: 'up{job="kvcontrollerd", instance="controller-2"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVControllerTwoLeaders fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_is_leader{job="kvcontrollerd", instance="controller-1"}'
        values: '1x5'
      - series: 'kvcontroller_is_leader{job="kvcontrollerd", instance="controller-2"}'
        values: '0 1x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerTwoLeaders", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVControllerTwoLeaders", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVControllerTwoLeaders is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_is_leader{job="kvcontrollerd", instance="controller-1"}'
        values: '1 1 0x3'
      - series: 'kvcontroller_is_leader{job="kvcontrollerd", instance="controller-2"}'
        values: '0 1x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerTwoLeaders", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVReconcileStuck fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_reconcile_last_success_timestamp_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0+60x2 180x8'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVReconcileStuck", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVReconcileStuck", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVReconcileStuck is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_reconcile_last_success_timestamp_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0+60x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVReconcileStuck", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVOperationStuck fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="move"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="move", result="done"}'
        values: '7x180'
      - series: 'kvcontroller_operations_paused{job="kvcontrollerd", instance="controller-1"}'
        values: '0x180'
      - series: 'kvcontroller_copied_bytes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '1000x180'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 3h
        exp_samples:
          - labels: 'ALERTS{alertname="KVOperationStuck", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVOperationStuck fires for a drain while shards are copied and backups end
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="drain"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="drain", result="done"}'
        values: '0x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="replaceReplica", result="done"}'
        values: '3x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="backup", result="done"}'
        values: '0x59 1x60 2x61'
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="split"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="split", result="done"}'
        values: '1x180'
      - series: 'kvcontroller_copied_bytes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '1000+1000x180'
      - series: 'kvnode_snapshot_bytes_total{job="kvnode", instance="node-1", direction="received"}'
        values: '1000x180'
      - series: 'kvcontroller_operations_paused{job="kvcontrollerd", instance="controller-1"}'
        values: '0x180'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 3h
        exp_samples:
          - labels: 'ALERTS{alertname="KVOperationStuck", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVOperationStuck fires beside one that is paused
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="move"}'
        values: '2x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="move", result="done"}'
        values: '7x180'
      - series: 'kvcontroller_operations_paused{job="kvcontrollerd", instance="controller-1"}'
        values: '1x180'
      - series: 'kvcontroller_copied_bytes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '1000x180'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 3h
        exp_samples:
          - labels: 'ALERTS{alertname="KVOperationStuck", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVOperationStuck is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="move"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="move", result="done"}'
        values: '7x180'
      - series: 'kvcontroller_operations_paused{job="kvcontrollerd", instance="controller-1"}'
        values: '0x180'
      - series: 'kvcontroller_copied_bytes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '1000+1000x180'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 3h
        exp_samples: []
  - name: KVOperationStuck is quiet while the parts of a drain end
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="drain"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="drain", result="done"}'
        values: '0x180'
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="replaceReplica"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="replaceReplica", result="done"}'
        values: '0x40 1x40 2x40 3x60'
      - series: 'kvcontroller_operations_paused{job="kvcontrollerd", instance="controller-1"}'
        values: '0x180'
      - series: 'kvcontroller_copied_bytes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '0x180'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 3h
        exp_samples: []
  - name: KVOperationStuck is quiet while a large replica comes
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="replaceReplica"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="replaceReplica", result="done"}'
        values: '7x180'
      - series: 'kvnode_snapshot_bytes_total{job="kvnode", instance="node-1", direction="received"}'
        values: '0+1000x180'
      - series: 'kvcontroller_operations_paused{job="kvcontrollerd", instance="controller-1"}'
        values: '0x180'
      - series: 'kvcontroller_copied_bytes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '0x180'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 3h
        exp_samples: []
  - name: KVOperationStuck is quiet about what is paused
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_in_flight{job="kvcontrollerd", instance="controller-1", kind="move"}'
        values: '1x180'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="move", result="done"}'
        values: '7x180'
      - series: 'kvcontroller_operations_paused{job="kvcontrollerd", instance="controller-1"}'
        values: '1x180'
      - series: 'kvcontroller_copied_bytes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '1000x180'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 3h
        exp_samples: []
  - name: KVOperationFailed fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="move", result="failed"}'
        values: '0x5 1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationFailed", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVOperationFailed", alertstate="firing", severity="warning", job="kvcontrollerd", kind="move"}'
            value: 1
  - name: KVOperationFailed is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="move", result="failed"}'
        values: '3x10'
      - series: 'kvcontroller_operations_total{job="kvcontrollerd", instance="controller-1", kind="move", result="done"}'
        values: '0+1x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationFailed", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVDomainMajority fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_groups_domain_majority{job="kvcontrollerd", instance="controller-1", domain="zone", avoidable="true"}'
        values: '0 2x7 stale'
      - series: 'kvcontroller_groups_domain_majority{job="kvcontrollerd", instance="controller-2", domain="zone", avoidable="true"}'
        values: '_x10 2x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDomainMajority", alertstate="firing"}'
        eval_time: 18m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDomainMajority", alertstate="firing", severity="warning", job="kvcontrollerd", domain="zone", avoidable="true"}'
            value: 1
  - name: KVDomainMajority is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_groups_domain_majority{job="kvcontrollerd", instance="controller-1", domain="zone", avoidable="true"}'
        values: '0x8 2x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDomainMajority", alertstate="firing"}'
        eval_time: 18m
        exp_samples: []
  - name: KVSparePoolEmpty fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_replicas_irreplaceable{job="kvcontrollerd", instance="controller-1"}'
        values: '0 3x7 _x20'
      # Another controller acts from then on.
      - series: 'kvcontroller_replicas_irreplaceable{job="kvcontrollerd", instance="controller-2"}'
        values: '_x8 0 3x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVSparePoolEmpty", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVSparePoolEmpty", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVSparePoolEmpty is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_replicas_irreplaceable{job="kvcontrollerd", instance="controller-1"}'
        values: '3x8 0x20'
      # No spare is there, and others have room.
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="spare"}'
        values: '0x28'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVSparePoolEmpty", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVMetadataSyncSlow fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="0.1024"}'
        values: '0+50x20'
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="0.4096"}'
        values: '0+50x20'
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="0.8192"}'
        values: '0+60x20'
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="+Inf"}'
        values: '0+60x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMetadataSyncSlow", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVMetadataSyncSlow", alertstate="firing", severity="warning", instance="controller-1", job="kvcontrollerd"}'
            value: 1
  - name: KVMetadataSyncSlow is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="0.1024"}'
        values: '0+60x20'
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="0.4096"}'
        values: '0+60x20'
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="0.8192"}'
        values: '0+60x20'
      - series: 'kvcontroller_metadata_fsync_duration_seconds_bucket{job="kvcontrollerd", instance="controller-1", le="+Inf"}'
        values: '0+60x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMetadataSyncSlow", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVBackupBehind fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_backup_lag_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0 100+60x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVBackupBehind", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVBackupBehind", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVBackupBehind is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_backup_lag_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0 100+60x3 0x6'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVBackupBehind", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVBackupDamaged fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_backup_verify_findings{job="kvcontrollerd", instance="controller-1"}'
        values: '0 2x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVBackupDamaged", alertstate="firing"}'
        eval_time: 4m
        exp_samples:
          - labels: 'ALERTS{alertname="KVBackupDamaged", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVBackupDamaged is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_backup_verify_findings{job="kvcontrollerd", instance="controller-1"}'
        values: '2 0x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVBackupDamaged", alertstate="firing"}'
        eval_time: 4m
        exp_samples: []
  - name: KVDataBackupBehind fires
    interval: 1m
    input_series:
      - series: 'kv_data_backup_risk_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0 5x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVDataBackupBehind is quiet
    interval: 1m
    input_series:
      - series: 'kv_data_backup_risk_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0 5 0x8'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVDataBackupBehind is quiet within the upload interval
    interval: 1m
    input_series:
      - series: 'kv_data_backup_risk_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '30x9'
      - series: 'kv_data_backup_objective_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '31x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVDataBackupBehind fires beyond the upload interval
    interval: 1m
    input_series:
      - series: 'kv_data_backup_risk_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '32x9'
      - series: 'kv_data_backup_objective_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '31x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVDataBackupGap fires
    interval: 1m
    input_series:
      - series: 'kv_data_backup_gap_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0 300+60x29'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupGap", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDataBackupGap", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVDataBackupGap is quiet
    interval: 1m
    input_series:
      - series: 'kv_data_backup_gap_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0 300+60x8 0x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupGap", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVDataBackupDamaged fires
    interval: 1m
    input_series:
      - series: 'kv_data_backup_verify_findings{job="kvcontrollerd", instance="controller-1"}'
        values: '0 2x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupDamaged", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDataBackupDamaged", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVDataBackupDamaged is quiet
    interval: 1m
    input_series:
      - series: 'kv_data_backup_verify_findings{job="kvcontrollerd", instance="controller-1"}'
        values: '2 0x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupDamaged", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVMetadataStoreDown fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_etcd_up{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0x4'
      - series: 'kvcontroller_etcd_up{job="kvcontrollerd", instance="controller-2"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMetadataStoreDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVMetadataStoreDown", alertstate="firing", severity="warning", instance="controller-1", job="kvcontrollerd"}'
            value: 1
  - name: KVMetadataStoreDown is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_etcd_up{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0 1 1 0 1'
      - series: 'kvcontroller_etcd_up{job="kvcontrollerd", instance="controller-2"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMetadataStoreDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVMetadataWentBack fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_etcd_history_lost{job="kvcontrollerd", instance="controller-1"}'
        values: '0 1x2'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMetadataWentBack", alertstate="firing"}'
        eval_time: 3m
        exp_samples:
          - labels: 'ALERTS{alertname="KVMetadataWentBack", alertstate="firing", severity="critical", instance="controller-1", job="kvcontrollerd"}'
            value: 1
  - name: KVMetadataWentBack fires when nodes have seen newer metadata
    interval: 1m
    input_series:
      - series: 'kvcontroller_metadata_outdated{job="kvcontrollerd", instance="controller-1"}'
        values: '0 1x2'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMetadataWentBack", alertstate="firing"}'
        eval_time: 3m
        exp_samples:
          - labels: 'ALERTS{alertname="KVMetadataWentBack", alertstate="firing", severity="critical", instance="controller-1", job="kvcontrollerd"}'
            value: 1
  - name: KVMetadataWentBack is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_etcd_history_lost{job="kvcontrollerd", instance="controller-1"}'
        values: '0x3'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMetadataWentBack", alertstate="firing"}'
        eval_time: 3m
        exp_samples: []
