# Alerts from the health model: the findings of `kvctl doctor`. Names go into annotations, because a
# change of labels would start a new alert. Controllers of release 0.3 export none of these metrics.
groups:
  - name: rangekeeper-health
    rules:
      - alert: KVHealthUnknown
        expr: max by (job, cluster) (kvcontroller_health{state="unknown"} or kvcontroller_findings{code="RK092"}) > 0
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Cluster health is unknown"
          description: >-
            For five minutes, the active controller has lacked data that it needs to assess the cluster.
            {{- range printf `kvcontroller_finding_info{cluster=%q, code="RK092"}` $labels.cluster | query }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVHealthUnknown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVReplicasDiverged
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code=~"RK042|RK044", severity="critical"}) > 0
          or
              max by (job, cluster, code) (ALERTS{alertname="KVReplicasDiverged", alertstate="firing"})
            and on (cluster)
              job:kvcontroller_serving:max == 0
        for: 1m
        keep_firing_for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Replicas of a shard have diverged"
          description: &finding >-
            kvctl doctor reports {{ $labels.code }}
            {{- with printf `kvcontroller_finding_info{cluster=%q, code=%q}` $labels.cluster $labels.code | query }}
            {{- with first . }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}{{ end }}{{ end }}.
            Run kvctl debug runbook {{ $labels.code }}.
          runbook_url: "{{ $externalLabels.runbooks }}/KVReplicasDiverged.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVClocksJumped
        expr: max by (job, cluster, code) (kvcontroller_findings{code="RK009"}) > 0
        # The cluster ignores a jump for as long as its size, so a small one is over by then.
        for: 1m
        keep_firing_for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Most clocks have jumped"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVClocksJumped.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVBackupBehind
        expr: max by (job, cluster, code) (kvcontroller_findings{code="RK060", severity="critical"}) > 0
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Metadata backup is more than ten minutes behind"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVBackupBehind.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDataBackupBehind
        expr: max by (job, cluster, code) (kvcontroller_findings{code="RK062", severity="critical"}) > 0
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Data backup is more than ten minutes behind"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupBehind.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVClientsAffected
        expr: max by (job, cluster, code) (kvcontroller_findings{code=~"RK090|RK091"}) > 0
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ if eq $labels.code `RK090` }}Clients are getting errors{{ else }}Latency is far above normal{{ end }}"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVClientsAffected.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVHotspot
        expr: max by (job, cluster, code) (kvcontroller_findings{code=~"RK050|RK057"}) > 0
        for: 15m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "One {{ if eq $labels.code `RK050` }}key{{ else }}client{{ end }} dominates the load"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVHotspot.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVLimitNear
        expr: max by (job, cluster, code) (kvcontroller_findings{code=~"RK085|RK086"}) > 0
        for: 15m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ if eq $labels.code `RK085` }}The table{{ else }}A connection or file descriptor{{ end }} limit is near"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVLimitNear.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      # Every warning or critical finding that has no alert of its own.
      - alert: KVFinding
        expr: |2
          max by (job, cluster, code) (
            kvcontroller_findings{
              severity!="notice",
              code!~"RK003|RK006|RK008|RK009|RK010|RK011|RK012|RK013|RK020|RK022|RK023|RK024|RK026|RK035|RK036|RK042|RK045",
              code!~"RK050|RK057|RK060|RK062|RK063|RK066|RK072|RK076|RK081|RK085|RK086|RK087|RK088|RK090|RK091|RK092"
            }
          ) > 0
        for: 15m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "kvctl doctor reports {{ $labels.code }}"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVFinding.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"

  # Alerts that also have a rule on the daemons' own metrics, which needs no health model. The rules
  # here cover what that rule misses, and stay quiet while it is pending or firing.
  - name: rangekeeper-findings
    rules:
      - alert: KVRouterDown
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK006", severity!="notice"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVRouterDown", origin=""}
        for: 2m
        keep_firing_for: 90s
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "A router is down"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVRouterDown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-router{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVReplicationLag
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code=~"RK012|RK013"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVReplicationLag", origin=""}
        for: 10m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "A follower is lagging"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVReplicationLag.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDiskLow
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK022"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVDiskLow", origin=""}
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "Disk space is low"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVDiskLow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVClockOffset
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK023"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVClockOffset", origin=""}
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "Clock skew"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVClockOffset.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVPeersUnreachable
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK026"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVPeersUnreachable", origin=""}
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "A node is unreachable from its peers"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVPeersUnreachable.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVOperationStuck
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK045"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVOperationStuck", origin=""}
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "An operation is stuck"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVOperationStuck.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVBackupBehind
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK060"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVBackupBehind", origin="", severity="warning"}
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "Metadata backup is lagging"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVBackupBehind.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVDataBackupDamaged
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK066"}) > 0
          unless on (cluster)
            ALERTS{alertname="KVDataBackupDamaged", origin=""}
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "Data backup verification or drill failed"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVDataBackupDamaged.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVCertificateExpiring
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK076"}) > 0
          unless on (cluster)
            ALERTS{alertname=~"KVCertificateExpiring|KVCertificateNotRenewed", origin=""}
        for: 15m
        keep_firing_for: 1m
        labels:
          severity: warning
          origin: doctor
        annotations:
          summary: "A certificate expires soon"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVCertificateExpiring.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVCertificateExpiring
        expr: |2
            max by (job, cluster, code) (kvcontroller_findings{code="RK076", severity!="notice"}) > 0
          unless on (cluster)
            ALERTS{alertname=~"KVCertificateExpiring|KVCertificateNotRenewed", origin="", severity="critical"}
          or
              max by (job, cluster, code) (ALERTS{alertname="KVCertificateExpiring", alertstate="firing", severity="critical", origin="doctor"})
            and on (cluster)
              job:kvcontroller_serving:max == 0
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: critical
          origin: doctor
        annotations:
          summary: "A certificate has expired"
          description: *finding
          runbook_url: "{{ $externalLabels.runbooks }}/KVCertificateExpiring.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
