# An example: Alertmanager, 0.24 or newer, for the alerts of Rangekeeper. See dashboards/README.md.
# The receivers are placeholders; routes and inhibitions hold for any.
global:
  smtp_smarthost: localhost:25
  smtp_from: alertmanager@example.org

route:
  # The default for alerts that match no route below.
  receiver: working-day
  group_by: [cluster, alertname]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 1d
  routes:
    # Always fires: a gap of a few minutes means that alerting is broken.
    - matchers: ['alertname = "KVWatchdog"']
      receiver: dead-mans-switch
      group_wait: 0s
      group_interval: 30s
      repeat_interval: 1m
    # Page when clients or data are affected, or repair has stopped.
    - matchers: ['severity = "critical"']
      receiver: on-call
      group_wait: 10s
      repeat_interval: 1h
    - matchers: ['severity = "warning"']
      receiver: working-day

receivers:
  - name: on-call
    pagerduty_configs:
      - routing_key_file: /etc/prometheus/pagerduty.key
        links:
          - text: Runbook
            href: '{{ .CommonAnnotations.runbook_url }}'
          - text: Dashboard
            href: '{{ .CommonAnnotations.dashboard_url }}'
  - name: working-day
    email_configs:
      - to: operators@example.org
        send_resolved: true
  # A service that pages when the heartbeat stops.
  - name: dead-mans-switch
    webhook_configs:
      - url: https://deadman.example/rangekeeper
        send_resolved: false

# Alerts that result from another firing alert are inhibited, but remain visible in
# Prometheus. Inhibition applies only within one cluster.
inhibit_rules:
  # The same alert with a lower threshold.
  - source_matchers: ['alertname = "KVDiskLow"', 'severity = "critical"']
    target_matchers: ['alertname =~ "KVDiskLow|KVDiskFilling"', 'severity = "warning"']
    equal: [cluster, instance, disk]
  - source_matchers: ['alertname = "KVWalFsyncSlow"', 'severity = "critical"']
    target_matchers: ['alertname = "KVWalFsyncSlow"', 'severity = "warning"']
    equal: [cluster, instance]
  - source_matchers: ['alertname = "KVCertificateExpiring"', 'severity = "critical"']
    target_matchers: ['alertname = "KVCertificateExpiring"', 'severity = "warning"']
    equal: [cluster, instance, use]
  - source_matchers: ['alertname = "KVCertificateNotRenewed"', 'severity = "critical"']
    target_matchers: ['alertname = "KVCertificateNotRenewed"', 'severity = "warning"']
    equal: [cluster, instance]
  - source_matchers: ['alertname = "KVErrorBudgetFast"']
    target_matchers: ['alertname = "KVErrorBudgetSlow"']
    equal: [cluster]
  # Data is not served: causes and lesser damage.
  - source_matchers: ['alertname =~ "KVShardsUnavailable|KVGroupsNoQuorum"']
    target_matchers:
      - 'alertname =~ "KVNodeDown|KVNodeUnwell|KVShardsUnderReplicated|KVReplicationLag|KVLeaderChurn|KVPeersUnreachable|KVRouterUnroutable|KVRequestsShed"'
    equal: [cluster]
  - source_matchers: ['alertname = "KVNoRouter"']
    target_matchers: ['alertname =~ "KVRouterDown|KVRouterStaleRoutes|KVRouterUnroutable"']
    equal: [cluster]
  # No control plane.
  - source_matchers: ['alertname = "KVControllerNoQuorum"']
    target_matchers: ['alertname =~ "KVControllerNotServing|KVControllerQuorumAtRisk|KVControllerDown"']
    equal: [cluster]
  - source_matchers: ['alertname =~ "KVControllerNoQuorum|KVControllerNotServing"']
    target_matchers: ['alertname =~ "KVReconcileStuck|KVOperationStuck|KVBackupBehind"']
    equal: [cluster]
  # A failed disk is slow and holds its followers up, too.
  - source_matchers: ['alertname = "KVDiskFailed"']
    target_matchers: ['alertname =~ "KVWalFsyncSlow|KVWriteStall|KVCompactionDebt"']
    equal: [cluster, instance]
