# An example: Alertmanager, 0.24 or newer, for the alerts of Rangekeeper. See dashboards/README.md.
# The receivers are placeholders; routes and inhibitions hold for any.
global:
  smtp_smarthost: localhost:25
  smtp_from: alertmanager@example.org

route:
  # Whatever no route below takes: nothing is lost.
  receiver: working-day
  group_by: [cluster, alertname]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 1d
  routes:
    # Always fires: what does not come for some minutes is the alerting itself.
    - matchers: ['alertname = "KVWatchdog"']
      receiver: dead-mans-switch
      group_wait: 0s
      group_interval: 30s
      repeat_interval: 1m
    # Clients or data suffer, or nobody repairs: a person is woken.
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
  # A service that calls when it is not called.
  - name: dead-mans-switch
    webhook_configs:
      - url: https://deadman.example/rangekeeper
        send_resolved: false

# What follows from an alert that has been told is not told as well; it is still to be seen in
# Prometheus. Only ever within one cluster.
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
