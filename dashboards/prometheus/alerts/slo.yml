# Alerts about what clients see, by burn rate of the error budget: 99.9 % of the requests without error of
# the service, 99 % within 102.4 ms. A rate below one request in ten seconds is too low to judge.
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
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Fast error budget burn"
          description: >-
            {{ $value | humanizePercentage }} of requests failed in the last hour. At this rate, the
            monthly error budget lasts at most two days.
          runbook_url: "{{ $externalLabels.runbooks }}/KVErrorBudgetFast.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
      - alert: KVErrorBudgetSlow
        expr: |2
            job:kvrouter_errors:ratio_rate1d > 3 * 0.001
          and
            job:kvrouter_errors:ratio_rate2h > 3 * 0.001
          and
            job:kvrouter_requests:rate1d > 0.1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Slow error budget burn"
          description: >-
            {{ $value | humanizePercentage }} of requests failed in the last day. At this rate, the
            monthly error budget lasts at most ten days.
          runbook_url: "{{ $externalLabels.runbooks }}/KVErrorBudgetSlow.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
      - alert: KVLatencyBudget
        expr: |2
            job:kvrouter_slow:ratio_rate1h > 14.4 * 0.01
          and
            job:kvrouter_slow:ratio_rate5m > 14.4 * 0.01
          and
            job:kvrouter_requests:rate1h > 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "High request latency"
          description: >-
            {{ $value | humanizePercentage }} of requests in the last hour took longer than 102.4 ms.
          runbook_url: "{{ $externalLabels.runbooks }}/KVLatencyBudget.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ end }}"
