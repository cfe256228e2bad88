# An example: Alertmanager, 0.24 or newer, for the alerts of Rangekeeper. See dashboards/README.md.
# The receivers are placeholders; routes and inhibitions hold for any.
global:
  smtp_smarthost: localhost:25
  smtp_from: alertmanager@example.org

route:
  # Your own default and routes go here. Nothing below matches the alerts of other products.
  receiver: working-day
  routes:
    - matchers:
        - "alertname =~ \"KV(\
          AccessRefused|BackupBehind|BackupDamaged|CertificateExpiring|CertificateNotRenewed|\
          ChecksumFailure|ClientsAffected|ClockOffset|ClocksJumped|\
          ClusterOutage|CompactionDebt|ConfigReloadFailed|\
          ControllerDown|ControllerNoQuorum|ControllerNotServing|ControllerQuorumAtRisk|\
          ControllerTwoLeaders|DataBackupBehind|DataBackupDamaged|DataBackupGap|DeletesKept|DiskFailed|\
          DiskFilling|DiskLow|DomainMajority|ErrorBudgetFast|ErrorBudgetSlow|FileDescriptors|Finding|\
          GroupsNoQuorum|HealthUnknown|Hotspot|LatencyBudget|LeaderChurn|LimitNear|MetadataStoreDown|\
          MetadataSyncSlow|MetadataWentBack|NoRouter|NodeDown|NodeFlapping|NodeUnwell|OperationFailed|\
          MemoryPressure|OutOfMemory|\
          OperationStuck|PeersUnreachable|ProcessFlapping|ReconcileStuck|ReplicasDiverged|\
          ReplicationLag|RequestsShed|RouterDown|RouterStaleRoutes|RouterUnroutable|ScrubStale|\
          ShardsUnavailable|ShardsUnderReplicated|SparePoolEmpty|TargetsAbsent|VersionSkew|\
          WalFsyncSlow|Watchdog|WriteStall|WritesKept)\""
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
        # Page when clients or data are affected, or repair has stopped. The wait exceeds a scrape
        # interval, so that daemons which fail together share a page.
        - matchers: ['severity = "critical"']
          receiver: on-call
          group_wait: 20s
          repeat_interval: 1h
        # One notification for all daemons of a lost machine or zone.
        - matchers: ['alertname =~ "KVNodeDown|KVRouterDown|KVControllerDown"']
          group_by: [cluster]
          group_wait: 1m
        # Explicit, so that warnings still arrive if a route with `continue` is added above.
        - matchers: ['severity = "warning"']

receivers:
  - name: on-call
    pagerduty_configs:
      - routing_key_file: /etc/prometheus/pagerduty.key
        description: '{{ .CommonLabels.cluster }}: {{ range .Alerts.Firing }}{{ .Annotations.summary }}. {{ .Annotations.description }} {{ end }}{{ range .Alerts.Resolved }}Resolved: {{ .Annotations.summary }}. {{ end }}'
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
      # Add each controller, so that `kvctl doctor` knows that alerting works.
      # - url: http://CONTROLLER:7301/alerts/heartbeat
      #   send_resolved: false

# Alerts that result from another firing alert are inhibited, but remain visible in
# Prometheus. Inhibition applies only within one cluster. A source must start before its targets and
# end after them: the `for` and `keep_firing_for` periods of the rules ensure that.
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
  # Outages that began together.
  - source_matchers: ['alertname = "KVClusterOutage"']
    target_matchers:
      - 'alertname =~ "KVShardsUnavailable|KVGroupsNoQuorum|KVControllerNotServing|KVNoRouter|KVTargetsAbsent|KVNodeDown|KVRouterDown|KVControllerDown"'
    equal: [cluster]
  # Data is not served: causes and lesser damage.
  - source_matchers: ['alertname = "KVShardsUnavailable"']
    target_matchers: ['alertname = "KVGroupsNoQuorum"']
    equal: [cluster]
  - source_matchers: ['alertname =~ "KVShardsUnavailable|KVGroupsNoQuorum"']
    target_matchers:
      - 'alertname =~ "KVNodeDown|KVNodeUnwell|KVShardsUnderReplicated|KVReplicationLag|KVLeaderChurn|KVPeersUnreachable|KVRouterUnroutable|KVRequestsShed|KVDataBackupBehind"'
    equal: [cluster]
  - source_matchers: ['alertname = "KVNoRouter"']
    target_matchers: ['alertname =~ "KVRouterDown|KVRouterStaleRoutes|KVRouterUnroutable|KVHealthUnknown"']
    equal: [cluster]
  - source_matchers: ['alertname =~ "KVNoRouter|KVControllerNotServing"']
    target_matchers: ['alertname = "KVTargetsAbsent"']
    equal: [cluster, job]
  - source_matchers: ['alertname =~ "KVShardsUnavailable|KVNoRouter|KVErrorBudgetFast|KVLatencyBudget"']
    target_matchers: ['alertname = "KVClientsAffected"']
    equal: [cluster]
  # No control plane.
  - source_matchers: ['alertname = "KVMetadataWentBack"']
    target_matchers: ['alertname = "KVControllerNotServing"']
    equal: [cluster]
  - source_matchers: ['alertname = "KVControllerNotServing"']
    target_matchers:
      - 'alertname =~ "KVControllerNoQuorum|KVControllerQuorumAtRisk|KVControllerDown|KVMetadataStoreDown|KVRouterStaleRoutes"'
    equal: [cluster]
  - source_matchers: ['alertname =~ "KVControllerNoQuorum|KVControllerNotServing"']
    target_matchers: ['alertname =~ "KVReconcileStuck|KVOperationStuck|KVBackupBehind"']
    equal: [cluster]
  # A lost machine. KVNodeDown reports under-replication and spare capacity in its description.
  - source_matchers: ['alertname = "KVNodeDown"']
    target_matchers:
      - 'alertname =~ "KVShardsUnderReplicated|KVSparePoolEmpty|KVReplicationLag|KVWritesKept|KVDeletesKept"'
    equal: [cluster]
  - source_matchers: ['alertname = "KVNodeDown"']
    target_matchers: ['alertname = "KVFinding"', 'code = "RK032"']
    equal: [cluster]
  - source_matchers: ['alertname = "KVControllerDown"']
    target_matchers: ['alertname = "KVControllerQuorumAtRisk"']
    equal: [cluster]
  - source_matchers: ['alertname =~ "KVControllerDown|KVControllerQuorumAtRisk"']
    target_matchers: ['alertname = "KVFinding"', 'code = "RK002"']
    equal: [cluster]
  # A frozen daemon stays connected but sends no telemetry.
  - source_matchers: ['alertname =~ "KVNodeDown|KVRouterDown"']
    target_matchers: ['alertname = "KVHealthUnknown"']
    equal: [cluster]
  # A failed disk is slow and holds its followers up, too.
  - source_matchers: ['alertname = "KVDiskFailed"']
    target_matchers: ['alertname =~ "KVWalFsyncSlow|KVWriteStall|KVCompactionDebt"', 'severity = "warning"']
    equal: [cluster, instance]
  # Findings that another alert has reported.
  - source_matchers: ['alertname =~ "KVDiskFailed|KVWalFsyncSlow|KVNodeUnwell"']
    target_matchers: ['alertname = "KVFinding"', 'code = "RK021"']
    equal: [cluster]
  - source_matchers: ['alertname = "KVReplicasDiverged"']
    target_matchers: ['alertname = "KVFinding"']
    equal: [cluster, code]
  - source_matchers: ['alertname = "KVFileDescriptors"']
    target_matchers: ['alertname = "KVLimitNear"', 'code = "RK086"']
    equal: [cluster]
