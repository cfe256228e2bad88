# A firing and a quiet case for every alert of alerts/process.yml: promtool test rules process.yml
rule_files: [../rules/cluster.yml, ../alerts/process.yml]
evaluation_interval: 1m
tests:
  - name: KVWatchdog fires
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWatchdog", alertstate="firing"}'
        eval_time: 0m
        exp_samples:
          - labels: 'ALERTS{alertname="KVWatchdog", alertstate="firing", severity="none"}'
            value: 1
  - name: KVWatchdog fires with the receivers that failed lately
    interval: 1m
    input_series:
      - series: 'alertmanager_notifications_failed_total{job="rangekeeper-alertmanager", integration="email"}'
        values: '0x10 1x60'
      - series: 'alertmanager_notifications_failed_total{job="rangekeeper-alertmanager", integration="webhook"}'
        values: '0x10 1x60'
      - series: 'alertmanager_notifications_failed_total{job="rangekeeper-alertmanager", integration="slack"}'
        values: '0x70'
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x70'
    alert_rule_test:
      - eval_time: 35m
        alertname: KVWatchdog
        exp_alerts:
          - exp_labels: {severity: none}
            exp_annotations:
              summary: Alerting pipeline heartbeat
              description: This alert always fires. Route it to a dead man's switch to detect failures of alert delivery.
              failing: "email webhook "
              runbook_url: /KVWatchdog.md
              dashboard_url: ""
      - eval_time: 45m
        alertname: KVWatchdog
        exp_alerts:
          - exp_labels: {severity: none}
            exp_annotations:
              summary: Alerting pipeline heartbeat
              description: This alert always fires. Route it to a dead man's switch to detect failures of alert delivery.
              failing: ""
              runbook_url: /KVWatchdog.md
              dashboard_url: ""
  - name: KVWatchdog fires without the heartbeats to a controller that was down
    interval: 1m
    input_series:
      - series: 'alertmanager_notifications_failed_total{job="rangekeeper-alertmanager", integration="email"}'
        values: '0x10 1x60'
      - series: 'alertmanager_notifications_failed_total{job="rangekeeper-alertmanager", integration="webhook"}'
        values: '0x10 1x60'
      - series: 'alertmanager_notifications_failed_total{job="rangekeeper-alertmanager", integration="slack"}'
        values: '0x70'
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x8 0x2 1x60'
    alert_rule_test:
      - eval_time: 35m
        alertname: KVWatchdog
        exp_alerts:
          - exp_labels: {severity: none}
            exp_annotations:
              summary: Alerting pipeline heartbeat
              description: This alert always fires. Route it to a dead man's switch to detect failures of alert delivery.
              failing: "email "
              runbook_url: /KVWatchdog.md
              dashboard_url: ""
  - name: KVTargetsAbsent fires
    interval: 1m
    input_series:
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '1x20'
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVTargetsAbsent", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVTargetsAbsent", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVTargetsAbsent fires for a cluster that has disappeared
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 1 stale'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVTargetsAbsent", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVTargetsAbsent", alertstate="firing", severity="critical", job="kvnode"}'
            value: 1
          - labels: 'ALERTS{alertname="KVTargetsAbsent", alertstate="firing", severity="critical", job="kvrouter"}'
            value: 1
          - labels: 'ALERTS{alertname="KVTargetsAbsent", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVTargetsAbsent is quiet
    interval: 1m
    input_series:
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '0x20'
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1x20'
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVTargetsAbsent", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVNodeDown fires
    interval: 1m
    input_series:
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '1x5'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '1 1 0x3'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNodeDown", alertstate="firing", severity="warning", instance="node-2", job="kvnode"}'
            value: 1
  - name: KVNodeDown is quiet
    interval: 1m
    input_series:
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '1 0 0 1 1 1'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVNodeDown is quiet about a node in maintenance
    interval: 1m
    input_series:
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '0x9'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '0x9'
      - series: 'kvcontroller_node_maintenance{job="kvcontrollerd", instance="controller-1", node="node-1"}'
        values: '1x9'
      - series: 'kvcontroller_node_maintenance{job="kvcontrollerd", instance="controller-1", node="node-2"}'
        values: '1 0x8'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeDown", alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNodeDown", alertstate="firing", severity="warning", instance="node-2", job="kvnode"}'
            value: 1
  - name: KVRouterDown fires
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 1 0x3'
      - series: 'up{job="kvrouter", instance="router-2"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVRouterDown", alertstate="firing", severity="warning", instance="router-1", job="kvrouter"}'
            value: 1
  - name: KVRouterDown is quiet
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 0 0 1 1 1'
      - series: 'up{job="kvrouter", instance="router-2"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterDown", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVProcessFlapping fires
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="kvnode", instance="node-1"}'
        values: '100x3 300x3 500x3 700x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVProcessFlapping", alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="KVProcessFlapping", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVProcessFlapping is quiet
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="kvnode", instance="node-1"}'
        values: '100x5 300x5 500x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVProcessFlapping", alertstate="firing"}'
        eval_time: 15m
        exp_samples: []
  - name: KVFileDescriptors fires
    interval: 1m
    input_series:
      - series: 'process_open_fds{job="kvnode", instance="node-1"}'
        values: '900x15'
      - series: 'process_max_fds{job="kvnode", instance="node-1"}'
        values: '1000x15'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVFileDescriptors", alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="KVFileDescriptors", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVFileDescriptors is quiet
    interval: 1m
    input_series:
      - series: 'process_open_fds{job="kvnode", instance="node-1"}'
        values: '900x8 100x8'
      - series: 'process_max_fds{job="kvnode", instance="node-1"}'
        values: '1000x15'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVFileDescriptors", alertstate="firing"}'
        eval_time: 15m
        exp_samples: []
  - name: KVMemoryPressure fires
    interval: 1m
    input_series:
      - series: 'kv_memory_used_bytes{job="kvnode", instance="node-1"}'
        values: '900x10'
      - series: 'kv_memory_limit_bytes{job="kvnode", instance="node-1"}'
        values: '1000x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMemoryPressure", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVMemoryPressure", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVMemoryPressure is quiet
    interval: 1m
    input_series:
      - series: 'kv_memory_used_bytes{job="kvnode", instance="node-1"}'
        values: '890x10'
      - series: 'kv_memory_limit_bytes{job="kvnode", instance="node-1"}'
        values: '1000x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVMemoryPressure", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVOutOfMemory fires
    interval: 1m
    input_series:
      - series: 'kv_oom_killed{job="kvnode", instance="node-1"}'
        values: '1x70'
      - series: 'process_start_time_seconds{job="kvnode", instance="node-1"}'
        values: '0x70'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOutOfMemory", alertstate="firing"}'
        eval_time: 1m
        exp_samples:
          - labels: 'ALERTS{alertname="KVOutOfMemory", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVOutOfMemory is quiet
    interval: 1m
    input_series:
      - series: 'kv_oom_killed{job="kvnode", instance="node-1"}'
        values: '1x70'
      - series: 'process_start_time_seconds{job="kvnode", instance="node-1"}'
        values: '0x70'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOutOfMemory", alertstate="firing"}'
        eval_time: 70m
        exp_samples: []
  - name: KVVersionSkew fires
    interval: 1m
    input_series:
      - series: 'kv_build_info{job="kvnode", instance="node-1", program="kvnode", version="1.0.0"}'
        values: '1x300'
      - series: 'kv_build_info{job="kvrouter", instance="router-1", program="kvrouter", version="1.1.0"}'
        values: '1x300'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVVersionSkew", alertstate="firing"}'
        eval_time: 5h
        exp_samples:
          - labels: 'ALERTS{alertname="KVVersionSkew", alertstate="firing", severity="warning"}'
            value: 1
  - name: KVVersionSkew is quiet
    interval: 1m
    input_series:
      - series: 'kv_build_info{job="kvnode", instance="node-1", program="kvnode", version="1.1.0"}'
        values: '1x300'
      - series: 'kv_build_info{job="kvrouter", instance="router-1", program="kvrouter", version="1.1.0"}'
        values: '1x300'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVVersionSkew", alertstate="firing"}'
        eval_time: 5h
        exp_samples: []
  - name: KVConfigReloadFailed fires
    interval: 1m
    input_series:
      - series: 'kv_config_last_reload_successful{job="kvnode", instance="node-1"}'
        values: '1 0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVConfigReloadFailed", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVConfigReloadFailed", alertstate="firing", severity="warning", instance="node-1", job="kvnode"}'
            value: 1
  - name: KVConfigReloadFailed is quiet
    interval: 1m
    input_series:
      - series: 'kv_config_last_reload_successful{job="kvnode", instance="node-1"}'
        values: '1 0 0 1x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVConfigReloadFailed", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVClockOffset fires
    interval: 1m
    input_series:
      - series: 'kv_clock_offset_seconds{job="kvnode", instance="node-1"}'
        values: '-2x10'
      - series: 'kv_clock_offset_seconds{job="kvrouter", instance="router-1"}'
        values: '0.31x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClockOffset", alertstate="firing"}'
        eval_time: 6m
        exp_samples:
          - labels: 'ALERTS{alertname="KVClockOffset", alertstate="firing", severity="warning", job="kvnode", instance="node-1"}'
            value: 1
          - labels: 'ALERTS{alertname="KVClockOffset", alertstate="firing", severity="warning", job="kvrouter", instance="router-1"}'
            value: 1
  - name: KVClockOffset is quiet
    interval: 1m
    input_series:
      - series: 'kv_clock_offset_seconds{job="kvnode", instance="node-1"}'
        values: '0.29x10'
      - series: 'kv_clock_offset_seconds{job="kvnode", instance="node-2"}'
        values: '2 2 2 -0.29x7'
      - series: 'kv_clock_offset_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClockOffset", alertstate="firing"}'
        eval_time: 9m
        exp_samples: []
  - name: KVCertificateExpiring fires
    interval: 5m
    input_series:
      - series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd", instance="controller-1", use="etcd_client"}'
        values: '2000000x20'
      - series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd", instance="controller-1", use="etcd_ca"}'
        values: '500000x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing"}'
        eval_time: 90m
        exp_samples:
          - labels: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing", severity="warning", job="kvcontrollerd", instance="controller-1", use="etcd_client"}'
            value: 1
          - labels: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing", severity="warning", job="kvcontrollerd", instance="controller-1", use="etcd_ca"}'
            value: 1
          - labels: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing", severity="critical", job="kvcontrollerd", instance="controller-1", use="etcd_ca"}'
            value: 1
  - name: KVCertificateExpiring is quiet
    interval: 5m
    input_series:
      - series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd", instance="controller-1", use="etcd_client"}'
        values: '2700000x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing"}'
        eval_time: 90m
        exp_samples: []
  - name: KVCertificateExpiring fires once for what cannot be read
    interval: 5m
    input_series:
      - series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd", instance="controller-1", use="etcd_client"}'
        values: '0x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing"}'
        eval_time: 90m
        exp_samples:
          - labels: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing", severity="critical", job="kvcontrollerd", instance="controller-1", use="etcd_client"}'
            value: 1
  - name: KVCertificateNotRenewed fires
    interval: 5m
    input_series:
      - series: 'kv_security_certificate_expiry_timestamp_seconds{job="kvnode", instance="node-1"}'
        values: '800000x20'
      - series: 'kv_security_certificate_expiry_timestamp_seconds{job="kvrouter", instance="router-1"}'
        values: '100000x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCertificateNotRenewed", alertstate="firing"}'
        eval_time: 90m
        exp_samples:
          - labels: 'ALERTS{alertname="KVCertificateNotRenewed", alertstate="firing", severity="warning", job="kvnode", instance="node-1"}'
            value: 1
          - labels: 'ALERTS{alertname="KVCertificateNotRenewed", alertstate="firing", severity="warning", job="kvrouter", instance="router-1"}'
            value: 1
          - labels: 'ALERTS{alertname="KVCertificateNotRenewed", alertstate="firing", severity="critical", job="kvrouter", instance="router-1"}'
            value: 1
  - name: KVCertificateNotRenewed is quiet
    interval: 5m
    input_series:
      - series: 'kv_security_certificate_expiry_timestamp_seconds{job="kvnode", instance="node-1"}'
        values: '1300000x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCertificateNotRenewed", alertstate="firing"}'
        eval_time: 90m
        exp_samples: []
  # What an alert says in full, links included.
  - name: KVNodeDown in words
    interval: 1m
    external_labels:
      cluster: main
      runbooks: https://wiki.example/runbooks
      grafana: https://grafana.example
    input_series:
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '1 0x5'
      - series: 'job:kvcontroller_shards:max{health="under_replicated"}'
        values: '7x3 0x5'
    alert_rule_test:
      - alertname: KVNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: kvnode
              instance: node-2
            exp_annotations:
              summary: node-2 is down
              description: >-
                node-2 of cluster main could not be scraped for 2 minutes, and is not in maintenance.
                No shard is under-replicated; restart or remove the node.
              runbook_url: https://wiki.example/runbooks/KVNodeDown.md
              dashboard_url: https://grafana.example/d/rangekeeper-node?var-instance=node-2
  # 0 is no time.
  - name: KVCertificateExpiring in words
    interval: 5m
    external_labels:
      runbooks: https://wiki.example/runbooks
    input_series:
      - series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd", instance="controller-1", use="etcd_client"}'
        values: '0x20'
      - series: 'kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd", instance="controller-1", use="etcd_ca"}'
        values: '4000x20'
    alert_rule_test:
      - alertname: KVCertificateExpiring
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvcontrollerd, instance: controller-1, use: etcd_client}
            exp_annotations:
              summary: A certificate of controller-1 cannot be read
              description: >-
                A certificate of controller-1 (etcd_client) cannot be read. Without it no controller
                reaches etcd, and none is active.
              runbook_url: https://wiki.example/runbooks/KVCertificateExpiring.md
              dashboard_url: ""
          - exp_labels: {severity: critical, job: kvcontrollerd, instance: controller-1, use: etcd_ca}
            exp_annotations:
              summary: A certificate of controller-1 expires within a week
              description: >-
                A certificate of controller-1 (etcd_ca) has expired. Without it no controller reaches etcd,
                and none is active.
              runbook_url: https://wiki.example/runbooks/KVCertificateExpiring.md
              dashboard_url: ""
