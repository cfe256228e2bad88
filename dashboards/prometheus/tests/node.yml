# A firing and a quiet case for every alert of alerts/node.yml: promtool test rules node.yml
rule_files: [../rules/cluster.yml, ../rules/node.yml, ../rules/router.yml, ../alerts/node.yml]
evaluation_interval: 1m
tests:
  - name: KVReplicationLag fires
    interval: 1m
    input_series:
      - series: 'kvnode_replication_lag_entries{job="kvnode", instance="node-1"}'
        values: '0 200000x14'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVReplicationLag", alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="KVReplicationLag", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVReplicationLag is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_replication_lag_entries{job="kvnode", instance="node-1"}'
        values: '200000x6 50x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVReplicationLag", alertstate="firing"}'
        eval_time: 15m
        exp_samples: []
  - name: KVPeersUnreachable fires
    interval: 1m
    input_series:
      - series: 'kvnode_peers{job="kvnode", instance="node-1", state="lost"}'
        values: '0 1x9'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing", severity="warning", instance="node-1", job="kvnode", state="lost"}'
            value: 1
  - name: KVPeersUnreachable fires beside a node that is down
    interval: 1m
    input_series:
      - series: 'kvnode_peers{job="kvnode", instance="node-1", state="lost"}'
        values: '1 2x9'
      - series: 'kvnode_peers{job="kvnode", instance="node-3", state="lost"}'
        values: '1x10'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '1x10'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing", severity="warning", instance="node-1", job="kvnode", state="lost"}'
            value: 1
  - name: KVPeersUnreachable is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_peers{job="kvnode", instance="node-1", state="lost"}'
        values: '0 1x9'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '0 1x9'
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '1x10'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '1 0x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVPeersUnreachable is quiet about a node in maintenance
    interval: 1m
    input_series:
      - series: 'kvnode_peers{job="kvnode", instance="node-1", state="lost"}'
        values: '0 1x9'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '0x10'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="maintenance"}'
        values: '1x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVPeersUnreachable is quiet while a node that Prometheus does not know any more is not forgotten
    interval: 1m
    input_series:
      - series: 'kvnode_peers{job="kvnode", instance="node-1", state="lost"}'
        values: '1x10'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '1x10'
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '1x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVPeersUnreachable is quiet while no controller acts
    interval: 1m
    input_series:
      - series: 'kvnode_peers{job="kvnode", instance="node-1", state="lost"}'
        values: '0 1x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVWalFsyncSlow fires
    interval: 1m
    input_series:
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="0.1024"}'
        values: '0+50x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="0.4096"}'
        values: '0+50x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="0.8192"}'
        values: '0+60x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="+Inf"}'
        values: '0+60x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWalFsyncSlow", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVWalFsyncSlow", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVWalFsyncSlow is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="0.1024"}'
        values: '0+600x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="0.4096"}'
        values: '0+600x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="0.8192"}'
        values: '0+601x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="+Inf"}'
        values: '0+601x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWalFsyncSlow", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVWalFsyncSlow fires as critical too
    interval: 1m
    input_series:
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="0.8192"}'
        values: '0+50x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="1.6384"}'
        values: '0+60x20'
      - series: 'kvnode_wal_fsync_duration_seconds_bucket{job="kvnode", instance="node-1", le="+Inf"}'
        values: '0+60x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWalFsyncSlow", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVWalFsyncSlow", alertstate="firing", severity="critical", instance="node-1", job="kvnode"}'
            value: 1
          - labels: 'ALERTS{alertname="KVWalFsyncSlow", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVDiskFailed fires
    interval: 1m
    input_series:
      - series: 'kvnode_disk_failed{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '0 1'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskFailed", alertstate="firing"}'
        eval_time: 1m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDiskFailed", alertstate="firing", severity="warning", disk="/srv/1", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVDiskFailed is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_disk_failed{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '0 0'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskFailed", alertstate="firing"}'
        eval_time: 1m
        exp_samples: []
  - name: KVDiskLow fires for inodes, unless their number is not fixed
    interval: 1m
    input_series:
      - series: 'kvnode_disk_inodes_free{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '5x15'
      - series: 'kvnode_disk_inodes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '100x15'
      - series: 'kvnode_disk_inodes_free{job="kvnode", instance="node-1", disk="/srv/2"}'
        values: '0x15'
      - series: 'kvnode_disk_inodes{job="kvnode", instance="node-1", disk="/srv/2"}'
        values: '0x15'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskLow", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDiskLow", alertstate="firing", severity="warning", disk="/srv/1", instance="node-1", job="kvnode", resource="inodes"}'
            value: 1
          - labels: 'ALERTS{alertname="KVDiskLow", alertstate="firing", severity="critical", disk="/srv/1", instance="node-1", job="kvnode", resource="inodes"}'
            value: 1
  - name: KVDiskLow fires
    interval: 1m
    input_series:
      - series: 'kvnode_disk_free_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '50 5x14'
      - series: 'kvnode_disk_size_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '100x15'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskLow", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDiskLow", alertstate="firing", severity="warning", disk="/srv/1", instance="node-1", job="kvnode"}'
            value: 1
          - labels: 'ALERTS{alertname="KVDiskLow", alertstate="firing", severity="critical", disk="/srv/1", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVDiskLow is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_disk_free_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '20x15'
      - series: 'kvnode_disk_size_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '100x15'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskLow", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVDiskFilling fires
    interval: 1m
    input_series:
      - series: 'kvnode_disk_free_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '500-1x300'
      - series: 'kvnode_disk_size_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '1000x300'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskFilling", alertstate="firing"}'
        eval_time: 5h
        exp_samples:
          - labels: 'ALERTS{alertname="KVDiskFilling", alertstate="firing", severity="warning", disk="/srv/1", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVDiskFilling is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_disk_free_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '350-0.1x300'
      - series: 'kvnode_disk_size_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '1000x300'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskFilling", alertstate="firing"}'
        eval_time: 5h
        exp_samples: []
  - name: KVDiskFilling waits for an hour of samples
    interval: 1m
    input_series:
      - series: 'kvnode_disk_free_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '350-5x50'
      - series: 'kvnode_disk_size_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '1000x50'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskFilling"}'
        eval_time: 50m
        exp_samples: []
  - name: KVWriteStall fires
    interval: 1m
    input_series:
      # 5 % of the time together, and neither reason alone.
      - series: 'kvnode_write_stall_seconds_total{job="kvnode", instance="node-1", disk="/srv/1", reason="memtables"}'
        values: '0+2x15'
      - series: 'kvnode_write_stall_seconds_total{job="kvnode", instance="node-1", disk="/srv/1", reason="level0"}'
        values: '0+2x15'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWriteStall", alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="KVWriteStall", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVWriteStall is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_write_stall_seconds_total{job="kvnode", instance="node-1", disk="/srv/1", reason="level0"}'
        values: '0 6x15'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWriteStall", alertstate="firing"}'
        eval_time: 15m
        exp_samples: []
  - name: KVCompactionDebt fires
    interval: 1m
    input_series:
      - series: 'kvnode_compaction_pending_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '17e9+1e8x120'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCompactionDebt", alertstate="firing"}'
        eval_time: 120m
        exp_samples:
          - labels: 'ALERTS{alertname="KVCompactionDebt", alertstate="firing", severity="warning", disk="/srv/1", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVCompactionDebt is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_compaction_pending_bytes{job="kvnode", instance="node-1", disk="/srv/1"}'
        values: '40e9-1e8x120'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCompactionDebt", alertstate="firing"}'
        eval_time: 120m
        exp_samples: []
  - name: KVChecksumFailure fires
    interval: 1m
    input_series:
      - series: 'kvnode_checksum_failures_total{job="kvnode", instance="node-1", source="log"}'
        values: '0 0 1x3'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVChecksumFailure", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVChecksumFailure", alertstate="firing", severity="critical", instance="node-1", job="kvnode", source="log"}'
            value: 1
  - name: KVChecksumFailure is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_checksum_failures_total{job="kvnode", instance="node-1", source="log"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVChecksumFailure", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVRequestsShed fires
    interval: 1m
    input_series:
      - series: 'kvnode_requests_shed_total{job="kvnode", instance="node-1", reason="group_queue"}'
        values: '0+20x30'
      - series: 'kvnode_requests_total{job="kvnode", instance="node-1", op="put", result="ok"}'
        values: '0+1000x30'
      - series: 'kvrouter_requests_shed_total{job="kvrouter", instance="router-1", reason="node_full"}'
        values: '0+20x30'
      - series: 'kvrouter_operations_total{job="kvrouter", instance="router-1"}'
        values: '0+1000x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRequestsShed", alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="KVRequestsShed", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
          - labels: 'ALERTS{alertname="KVRequestsShed", alertstate="firing", severity="warning", instance="router-1", job="kvrouter"}'
            value: 1
  - name: KVRequestsShed is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_requests_shed_total{job="kvnode", instance="node-1", reason="group_queue"}'
        values: '0+5x30'
      - series: 'kvnode_requests_total{job="kvnode", instance="node-1", op="put", result="ok"}'
        values: '0+1000x30'
      - series: 'kvrouter_requests_shed_total{job="kvrouter", instance="router-1", reason="node_full"}'
        values: '0+5x30'
      - series: 'kvrouter_operations_total{job="kvrouter", instance="router-1"}'
        values: '0+1000x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRequestsShed", alertstate="firing"}'
        eval_time: 30m
        exp_samples: []
  - name: KVScrubStale fires
    interval: 1m
    input_series:
      - series: 'kvnode_scrub_last_success_timestamp_seconds{job="kvnode", instance="node-1", disk="/data"}'
        values: '0x200'
      - series: 'kvnode_scrub_period_seconds{job="kvnode", instance="node-1"}'
        values: '3600x200'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVScrubStale", alertstate="firing"}'
        eval_time: 190m
        exp_samples:
          - labels: 'ALERTS{alertname="KVScrubStale", alertstate="firing", severity="warning", job="kvnode", instance="node-1", disk="/data"}'
            value: 1
  - name: KVScrubStale is quiet
    interval: 1m
    input_series:
      - series: 'kvnode_scrub_last_success_timestamp_seconds{job="kvnode", instance="node-1", disk="/data"}'
        values: '3600+0x100 7200x100'
      - series: 'kvnode_scrub_period_seconds{job="kvnode", instance="node-1"}'
        values: '3600x200'
      - series: 'kvnode_scrub_last_success_timestamp_seconds{job="kvnode", instance="node-2", disk="/data"}'
        values: '0x200'
      - series: 'kvnode_scrub_period_seconds{job="kvnode", instance="node-2"}'
        values: '0x200'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVScrubStale", alertstate="firing"}'
        eval_time: 190m
        exp_samples: []
