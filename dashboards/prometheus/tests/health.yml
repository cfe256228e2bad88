# A firing and a quiet case for every alert of alerts/health.yml: promtool test rules health.yml
rule_files: [../rules/cluster.yml, ../alerts/health.yml]
evaluation_interval: 1m
tests:
  - name: KVHealthUnknown fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_health{job="kvcontrollerd", instance="controller-1", state="unknown"}'
        values: '1x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVHealthUnknown", alertstate="firing"}'
        eval_time: 9m
        exp_samples:
          - labels: 'ALERTS{alertname="KVHealthUnknown", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVHealthUnknown is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_health{job="kvcontrollerd", instance="controller-1", state="unknown"}'
        values: '0x7 1 1'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVHealthUnknown", alertstate="firing"}'
        eval_time: 9m
        exp_samples: []
  - name: KVReplicasDiverged fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK042", severity="critical"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVReplicasDiverged", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVReplicasDiverged", alertstate="firing", severity="critical", job="kvcontrollerd", code="RK042"}'
            value: 1
  - name: KVReplicasDiverged is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK044", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVReplicasDiverged", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVClientsAffected fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK091", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClientsAffected", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVClientsAffected", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK091"}'
            value: 1
  - name: KVClientsAffected is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK091", severity="warning"}'
        values: '0x17 1x2'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClientsAffected", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVHotspot fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK057", severity="notice"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVHotspot", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVHotspot", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK057"}'
            value: 1
  - name: KVHotspot is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK057", severity="notice"}'
        values: '0x17 1x2'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVHotspot", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVLimitNear fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK085", severity="notice"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVLimitNear", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVLimitNear", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK085"}'
            value: 1
  - name: KVLimitNear is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK085", severity="notice"}'
        values: '0x17 1x2'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVLimitNear", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVBackupBehind fires as a page when RK060 is critical
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK060", severity="critical"}'
        values: '1x3'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVBackupBehind", alertstate="firing"}'
        eval_time: 2m
        exp_samples:
          - labels: 'ALERTS{alertname="KVBackupBehind", alertstate="firing", severity="critical", job="kvcontrollerd", code="RK060"}'
            value: 1
  - name: KVBackupBehind is quiet as a page while RK060 is a warning
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK060", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVBackupBehind", severity="critical"}'
        eval_time: 20m
        exp_samples: []
  - name: KVDataBackupBehind fires as a page when RK062 is critical
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK062", severity="critical"}'
        values: '1x3'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing"}'
        eval_time: 2m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDataBackupBehind", alertstate="firing", severity="critical", job="kvcontrollerd", code="RK062"}'
            value: 1
  - name: KVDataBackupBehind is quiet as a page while RK062 is a warning
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK062", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupBehind", severity="critical"}'
        eval_time: 20m
        exp_samples: []
  - name: KVFinding fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK015", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVFinding", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVFinding", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK015"}'
            value: 1
  - name: KVFinding is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK065", severity="notice"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVFinding", alertstate="firing"}'
        eval_time: 20m
        exp_samples: []
  - name: KVRouterDown fires for RK006
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK006", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterDown", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVRouterDown", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK006", origin="doctor"}'
            value: 1
  - name: KVReplicationLag fires for RK012
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK012", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVReplicationLag", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVReplicationLag", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK012", origin="doctor"}'
            value: 1
  - name: KVDiskLow fires for RK022
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK022", severity="notice"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDiskLow", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDiskLow", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK022", origin="doctor"}'
            value: 1
  - name: KVClocksJumped fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK009", severity="critical"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClocksJumped", alertstate="firing"}'
        eval_time: 2m
        exp_samples:
          - labels: 'ALERTS{alertname="KVClocksJumped", alertstate="firing", severity="critical", job="kvcontrollerd", code="RK009"}'
            value: 1
  - name: KVClocksJumped is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK009", severity="critical"}'
        values: '0 1 0x18'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClocksJumped", alertstate="firing"}'
        eval_time: 3m
        exp_samples: []
  - name: KVClockOffset fires for RK023
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK023", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClockOffset", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVClockOffset", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK023", origin="doctor"}'
            value: 1
  - name: KVPeersUnreachable fires for RK026
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK026", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVPeersUnreachable", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK026", origin="doctor"}'
            value: 1
  - name: KVOperationStuck fires for RK045
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK045", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVOperationStuck", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVOperationStuck", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK045", origin="doctor"}'
            value: 1
  - name: KVBackupBehind fires for RK060
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK060", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVBackupBehind", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVBackupBehind", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK060", origin="doctor"}'
            value: 1
  - name: KVDataBackupDamaged fires for RK066
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK066", severity="warning"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDataBackupDamaged", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDataBackupDamaged", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK066", origin="doctor"}'
            value: 1
  - name: KVCertificateExpiring fires for RK076
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK076", severity="notice"}'
        values: '1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing", severity="warning", job="kvcontrollerd", code="RK076", origin="doctor"}'
            value: 1
  - name: KVCertificateExpiring keeps paging without an active controller
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK076", severity="warning"}'
        values: '1x20 stale'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '1x20 0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="KVCertificateExpiring", alertstate="firing", severity="critical", job="kvcontrollerd", code="RK076", origin="doctor"}'
            value: 1
  - name: KVRouterDown is quiet after a clean stop
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK006", severity="notice"}'
        values: '1x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterDown", alertstate="firing"}'
        eval_time: 9m
        exp_samples: []
  - name: KVLimitNear in words
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK086", severity="warning"}'
        values: '1x20'
      - series: 'kvcontroller_finding_info{job="kvcontrollerd", instance="controller-1", code="RK086", nodes="router-1"}'
        values: '1x20'
    alert_rule_test:
      - alertname: KVLimitNear
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvcontrollerd, code: RK086}
            exp_annotations:
              summary: "A connection or file descriptor limit is near"
              description: >-
                kvctl doctor reports RK086 on router-1. Run kvctl debug runbook RK086.
              runbook_url: /KVLimitNear.md
              dashboard_url: ""
