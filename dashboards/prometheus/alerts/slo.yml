# Alerts about what clients see, by burn rate of the error budget: 99.9 % of the requests without error of
# the service, 99 % within 102.4 ms. A rate below one request in ten seconds is too low to judge.
#
# Their windows outlast an incident, and so would outlast an inhibition in Alertmanager. Instead, they
# do not start while the window overlaps a page for a known cause. Once firing, they continue.
groups:
  - name: rangekeeper-slo
    rules:
      - alert: KVErrorBudgetFast
        expr: |2
            job:kvrouter_errors:ratio_rate1h > 14.4 * 0.001
          and
            job:kvrouter_errors:ratio_rate5m > 14.4 * 0.001
          and
            job:kvrouter_requests:rate1h > 0.1
          unless on (cluster)
            (
                (
                    last_over_time(ALERTS{alertname=~"KVShardsUnavailable|KVNoRouter", alertstate="firing"}[4m])
                  or
                      last_over_time(ALERTS{alertname="KVDiskLow", alertstate="firing", severity="critical"}[4m])
                    and on (cluster, instance)
                      max_over_time(kvnode_disk_full[6m]) == 1
                )
              unless on (cluster)
                ALERTS{alertname="KVErrorBudgetFast", alertstate="firing"}
            )
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Fast error budget burn"
          description: >-
            {{ $value | humanizePercentage }} of requests failed in the last hour. At this rate, the
            monthly error budget lasts at most two days.
            {{- range printf `kvcontroller_finding_info{cluster=%q, severity!="notice"}
            or kvcontroller_finding_info{cluster=%[1]q, code=~"RK050|RK055|RK057"}` $labels.cluster | query | sortByLabel "code" }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVErrorBudgetFast.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVErrorBudgetSlow
        expr: |2
            job:kvrouter_errors:ratio_rate1d > 3 * 0.001
          and
            job:kvrouter_errors:ratio_rate2h > 3 * 0.001
          and
            job:kvrouter_requests:rate1d > 0.1
          unless on (cluster)
            (
                last_over_time(ALERTS{
                  alertname=~"KVShardsUnavailable|KVNoRouter|KVErrorBudgetFast", alertstate="firing"
                }[2h])
              unless on (cluster)
                ALERTS{alertname="KVErrorBudgetSlow", alertstate="firing"}
            )
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Slow error budget burn"
          description: >-
            {{ $value | humanizePercentage }} of requests failed in the last day. At this rate, the
            monthly error budget lasts at most ten days.
            {{- range printf `kvcontroller_finding_info{cluster=%q, severity!="notice"}
            or kvcontroller_finding_info{cluster=%[1]q, code=~"RK050|RK055|RK057"}` $labels.cluster | query | sortByLabel "code" }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVErrorBudgetSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVLatencyBudget
        expr: |2
            job:kvrouter_slow:ratio_rate1h > 14.4 * 0.01
          and
            job:kvrouter_slow:ratio_rate5m > 14.4 * 0.01
          and
            job:kvrouter_requests:rate1h > 0.1
          unless on (cluster)
            (
                (
                    last_over_time(ALERTS{
                      alertname=~"KVShardsUnavailable|KVErrorBudgetFast|KVWalFsyncSlow",
                      alertstate="firing", severity="critical"
                    }[4m])
                  or
                      last_over_time(ALERTS{alertname="KVDiskLow", alertstate="firing", severity="critical"}[4m])
                    and on (cluster, instance)
                      max_over_time(kvnode_disk_full[6m]) == 1
                )
              unless on (cluster)
                ALERTS{alertname="KVLatencyBudget", alertstate="firing"}
            )
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "High request latency"
          description: >-
            {{ $value | humanizePercentage }} of requests in the last hour took longer than 102.4 ms.
            {{- range printf `kvcontroller_finding_info{cluster=%q, severity!="notice"}
            or kvcontroller_finding_info{cluster=%[1]q, code=~"RK050|RK055|RK057"}` $labels.cluster | query | sortByLabel "code" }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVLatencyBudget.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
