# A firing and a quiet case for every alert of alerts/cluster.yml: promtool test rules cluster.yml
rule_files: [../rules/cluster.yml, ../alerts/cluster.yml]
evaluation_interval: 1m
tests:
  - name: KVShardsUnderReplicated fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_shards{job="kvcontrollerd", instance="controller-1", health="under_replicated"}'
        values: '0x5 4x90'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVShardsUnderReplicated", alertstate="firing"}'
        eval_time: 90m
        exp_samples:
          - labels: 'ALERTS{alertname="KVShardsUnderReplicated", alertstate="firing", severity="warning", health="under_replicated", job="kvcontrollerd"}'
            value: 1
  - name: KVShardsUnderReplicated is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_shards{job="kvcontrollerd", instance="controller-1", health="under_replicated"}'
        values: '60-0.5x90'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVShardsUnderReplicated", alertstate="firing"}'
        eval_time: 90m
        exp_samples: []
  - name: KVNodeFlapping fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_node_probation{job="kvcontrollerd", instance="controller-1", node="node-1"}'
        values: '0 1x6'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeFlapping", alertstate="firing"}'
        eval_time: 6m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNodeFlapping", alertstate="firing", severity="warning", job="kvcontrollerd", node="node-1"}'
            value: 1
  - name: KVNodeFlapping is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_node_probation{job="kvcontrollerd", instance="controller-1", node="node-1"}'
        values: '0x4 1 1'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeFlapping", alertstate="firing"}'
        eval_time: 6m
        exp_samples: []
  - name: KVNodeUnwell fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="ill"}'
        values: '0 1x9'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="suspect"}'
        values: '0x10'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeUnwell", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNodeUnwell", alertstate="firing", severity="warning", job="kvcontrollerd", state="ill"}'
            value: 1
  - name: KVNodeUnwell fires for a node that answers Prometheus
    interval: 1m
    input_series:
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '0 2x9'
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '1x10'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeUnwell", alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNodeUnwell", alertstate="firing", severity="warning", job="kvcontrollerd", state="down"}'
            value: 1
  - name: KVNodeUnwell is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="ill"}'
        values: '0 1 0x8'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="suspect"}'
        values: '0x10'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="down"}'
        values: '0 1x9'
      - series: 'kvcontroller_nodes{job="kvcontrollerd", instance="controller-1", state="maintenance"}'
        values: '1x10'
      - series: 'up{job="kvnode", instance="node-1"}'
        values: '1x10'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '1 0x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNodeUnwell", alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
  - name: KVLeaderChurn fires
    interval: 15s
    input_series:
      - series: 'kvcontroller_leader_changes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '0+3x160'
      - series: 'kvcontroller_groups{job="kvcontrollerd", instance="controller-1", health="ok"}'
        values: '500x160'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVLeaderChurn", alertstate="firing"}'
        eval_time: 40m
        exp_samples:
          - labels: 'ALERTS{alertname="KVLeaderChurn", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVLeaderChurn is quiet
    interval: 15s
    input_series:
      - series: 'kvcontroller_leader_changes_total{job="kvcontrollerd", instance="controller-1"}'
        values: '0x40 300x40 600x80'
      - series: 'kvcontroller_groups{job="kvcontrollerd", instance="controller-1", health="ok"}'
        values: '500x160'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVLeaderChurn", alertstate="firing"}'
        eval_time: 40m
        exp_samples: []
  - name: KVWritesKept fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_kept_writes_age_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0+60x80'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWritesKept", alertstate="firing"}'
        eval_time: 70m
        exp_samples:
          - labels: 'ALERTS{alertname="KVWritesKept", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVWritesKept is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_kept_writes_age_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0+60x50 0+60x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVWritesKept", alertstate="firing"}'
        eval_time: 70m
        exp_samples: []
  - name: KVDeletesKept fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_kept_deletes_age_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0+60x80'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDeletesKept", alertstate="firing"}'
        eval_time: 70m
        exp_samples:
          - labels: 'ALERTS{alertname="KVDeletesKept", alertstate="firing", severity="warning", job="kvcontrollerd"}'
            value: 1
  - name: KVDeletesKept is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_kept_deletes_age_seconds{job="kvcontrollerd", instance="controller-1"}'
        values: '0+60x50 0+60x30'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVDeletesKept", alertstate="firing"}'
        eval_time: 70m
        exp_samples: []
