# A firing and a quiet case for every alert of alerts/router.yml: promtool test rules router.yml
rule_files: [../rules/router.yml, ../alerts/router.yml]
evaluation_interval: 1m
tests:
  - name: KVRouterStaleRoutes fires
    interval: 1m
    input_series:
      - series: 'kvrouter_route_lookups_total{job="kvrouter", instance="router-1", result="stale"}'
        values: '0+100x30'
      - series: 'kvrouter_route_lookups_total{job="kvrouter", instance="router-1", result="hit"}'
        values: '0+1000x30'
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-1"}'
        values: '8x30'
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-2"}'
        values: '8x30'
      - series: 'kvrouter_controller_connected{job="kvrouter", instance="router-1"}'
        values: '1x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterStaleRoutes", alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="KVRouterStaleRoutes", alertstate="firing", severity="warning", instance="router-1", job="kvrouter"}'
            value: 1
  - name: KVRouterStaleRoutes is quiet
    interval: 1m
    input_series:
      - series: 'kvrouter_route_lookups_total{job="kvrouter", instance="router-1", result="stale"}'
        values: '0+1x30'
      - series: 'kvrouter_route_lookups_total{job="kvrouter", instance="router-1", result="hit"}'
        values: '0+1000x30'
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-1"}'
        values: '7 7 8x28'
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-2"}'
        values: '8x30'
      - series: 'kvrouter_controller_connected{job="kvrouter", instance="router-1"}'
        values: '0 0 1x28'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterStaleRoutes", alertstate="firing"}'
        eval_time: 30m
        exp_samples: []
  - name: KVRouterStaleRoutes fires for a map that stays behind
    interval: 1m
    input_series:
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-1"}'
        values: '7x30'
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-2"}'
        values: '8x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterStaleRoutes", alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="KVRouterStaleRoutes", alertstate="firing", severity="warning", instance="router-1", job="kvrouter"}'
            value: 1
  - name: KVRouterStaleRoutes is quiet while the map keeps changing between scrapes
    interval: 1m
    input_series:
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-1"}'
        values: '0+3x30'
      - series: 'kvrouter_route_epoch{job="kvrouter", instance="router-2"}'
        values: '1+3x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterStaleRoutes", alertstate="firing"}'
        eval_time: 30m
        exp_samples: []
  - name: KVRouterUnroutable fires
    interval: 1m
    input_series:
      - series: 'kvrouter_groups_unroutable{job="kvrouter", instance="router-1"}'
        values: '0 1x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterUnroutable", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVRouterUnroutable", alertstate="firing", severity="warning", instance="router-1", job="kvrouter"}'
            value: 1
  - name: KVRouterUnroutable is quiet
    interval: 1m
    input_series:
      - series: 'kvrouter_groups_unroutable{job="kvrouter", instance="router-1"}'
        values: '0 1 0x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVRouterUnroutable", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVAccessRefused fires
    interval: 1m
    input_series:
      - series: 'kvrouter_access_refused_total{job="kvrouter", instance="router-1", reason="password"}'
        values: '0+12x30'
      - series: 'kvrouter_access_refused_total{job="kvrouter", instance="router-1", reason="rights"}'
        values: '0x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVAccessRefused", alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="KVAccessRefused", alertstate="firing", severity="warning", instance="router-1", job="kvrouter"}'
            value: 1
  - name: KVAccessRefused is quiet
    interval: 1m
    input_series:
      - series: 'kvrouter_access_refused_total{job="kvrouter", instance="router-1", reason="password"}'
        values: '0+2x30'
      - series: 'kvrouter_access_refused_total{job="kvrouter", instance="router-1", reason="login"}'
        values: '0+600x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVAccessRefused", alertstate="firing"}'
        eval_time: 30m
        exp_samples: []
