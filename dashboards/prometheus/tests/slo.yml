# A firing and a quiet case for every alert of alerts/slo.yml: promtool test rules slo.yml
rule_files: [../rules/router.yml, ../alerts/slo.yml]
evaluation_interval: 1m
tests:
  - name: KVErrorBudgetFast fires
    interval: 1m
    input_series:
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="ok"}'
        values: '0+980x90'
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="failed"}'
        values: '0+20x90'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVErrorBudgetFast", alertstate="firing"}'
        eval_time: 90m
        exp_samples:
          - labels: 'ALERTS{alertname="KVErrorBudgetFast", alertstate="firing", severity="critical", job="kvrouter"}'
            value: 1
  - name: KVErrorBudgetFast is quiet
    interval: 1m
    input_series:
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="ok"}'
        values: '0+980x90'
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="condition"}'
        values: '0+20x90'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVErrorBudgetFast", alertstate="firing"}'
        eval_time: 90m
        exp_samples: []
  - name: KVErrorBudgetSlow fires
    interval: 1m
    input_series:
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="ok"}'
        values: '0+996x240'
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="failed"}'
        values: '0+4x240'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVErrorBudgetSlow", alertstate="firing"}'
        eval_time: 4h
        exp_samples:
          - labels: 'ALERTS{alertname="KVErrorBudgetSlow", alertstate="firing", severity="warning", job="kvrouter"}'
            value: 1
  - name: KVErrorBudgetSlow is quiet
    interval: 1m
    input_series:
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="ok"}'
        values: '0+9980x240'
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="failed"}'
        values: '0+2x240'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVErrorBudgetSlow", alertstate="firing"}'
        eval_time: 4h
        exp_samples: []
  - name: KVLatencyBudget fires
    interval: 1m
    input_series:
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="ok"}'
        values: '0+1000x90'
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="failed"}'
        values: '0+0x90'
      - series: 'kvrouter_request_duration_seconds_bucket{job="kvrouter", instance="router-1", op="put", le="0.1024"}'
        values: '0+800x90'
      - series: 'kvrouter_request_duration_seconds_bucket{job="kvrouter", instance="router-1", op="put", le="+Inf"}'
        values: '0+1000x90'
      - series: 'kvrouter_request_duration_seconds_count{job="kvrouter", instance="router-1", op="put"}'
        values: '0+1000x90'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVLatencyBudget", alertstate="firing"}'
        eval_time: 90m
        exp_samples:
          - labels: 'ALERTS{alertname="KVLatencyBudget", alertstate="firing", severity="critical", job="kvrouter"}'
            value: 1
  - name: KVLatencyBudget is quiet
    interval: 1m
    input_series:
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="ok"}'
        values: '0+1000x90'
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="failed"}'
        values: '0+0x90'
      - series: 'kvrouter_request_duration_seconds_bucket{job="kvrouter", instance="router-1", op="put", le="0.1024"}'
        values: '0+990x90'
      - series: 'kvrouter_request_duration_seconds_bucket{job="kvrouter", instance="router-1", op="put", le="+Inf"}'
        values: '0+1000x90'
      - series: 'kvrouter_request_duration_seconds_count{job="kvrouter", instance="router-1", op="put"}'
        values: '0+1000x90'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVLatencyBudget", alertstate="firing"}'
        eval_time: 90m
        exp_samples: []
  - name: KVErrorBudgetFast names possible causes, but no other notices
    interval: 1m
    input_series:
      - series: 'kvrouter_requests_total{job="kvrouter", instance="router-1", op="put", result="failed"}'
        values: '0+1000x9'
      - series: 'kvcontroller_finding_info{job="kvcontrollerd", instance="controller-1", code="RK024", severity="warning", nodes="node-1"}'
        values: '1x9'
      - series: 'kvcontroller_finding_info{job="kvcontrollerd", instance="controller-1", code="RK050", severity="notice", tables="stocks"}'
        values: '1x9'
      - series: 'kvcontroller_finding_info{job="kvcontrollerd", instance="controller-1", code="RK033", severity="notice"}'
        values: '1x9'
    alert_rule_test:
      - alertname: KVErrorBudgetFast
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvrouter}
            exp_annotations:
              summary: Fast error budget burn
              description: >-
                100% of requests failed in the last hour. At this rate, the monthly error budget lasts
                at most two days. RK024 on node-1. RK050, tables: stocks.
              runbook_url: /KVErrorBudgetFast.md
              dashboard_url: ""
