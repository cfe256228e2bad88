# A firing and a quiet case for every alert of alerts/outage.yml: promtool test rules outage.yml
rule_files: [../rules/cluster.yml, ../alerts/outage.yml]
evaluation_interval: 1m
tests:
  - name: KVShardsUnavailable fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_shards{job="kvcontrollerd", instance="controller-1", health="unavailable"}'
        values: '0 3x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVShardsUnavailable", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVShardsUnavailable", alertstate="firing", severity="critical", health="unavailable", job="kvcontrollerd"}'
            value: 1
  - name: KVShardsUnavailable is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_shards{job="kvcontrollerd", instance="controller-1", health="unavailable"}'
        values: '0 3 0x4'
      - series: 'kvcontroller_shards{job="kvcontrollerd", instance="controller-1", health="ok"}'
        values: '9x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVShardsUnavailable", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVGroupsNoQuorum fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_groups{job="kvcontrollerd", instance="controller-1", health="no_quorum"}'
        values: '0 1x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVGroupsNoQuorum", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVGroupsNoQuorum", alertstate="firing", severity="critical", health="no_quorum", job="kvcontrollerd"}'
            value: 1
  - name: KVGroupsNoQuorum is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_groups{job="kvcontrollerd", instance="controller-1", health="no_quorum"}'
        values: '0x5'
      - series: 'kvcontroller_groups{job="kvcontrollerd", instance="controller-1", health="no_leader"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVGroupsNoQuorum", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVControllerNoQuorum fires
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x8'
      - series: 'up{job="kvcontrollerd", instance="controller-2"}'
        values: '1 0x7'
      - series: 'up{job="kvcontrollerd", instance="controller-3"}'
        values: '1 0x7'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0x7'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNoQuorum", alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="KVControllerNoQuorum", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVControllerNoQuorum fires when all are gone
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '0x8'
      - series: 'up{job="kvcontrollerd", instance="controller-2"}'
        values: '0x8'
      - series: 'up{job="kvcontrollerd", instance="controller-3"}'
        values: '0x8'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNoQuorum", alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="KVControllerNoQuorum", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVControllerNoQuorum is quiet
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x8'
      - series: 'up{job="kvcontrollerd", instance="controller-2"}'
        values: '1 0x7'
      - series: 'up{job="kvcontrollerd", instance="controller-3"}'
        values: '1x8'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '0x8'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNoQuorum", alertstate="firing"}'
        eval_time: 8m
        exp_samples: []
  - name: KVControllerNoQuorum is quiet while one acts
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x8'
      - series: 'up{job="kvcontrollerd", instance="controller-2"}'
        values: '1 0x7'
      - series: 'up{job="kvcontrollerd", instance="controller-3"}'
        values: '1 0x7'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '1x8'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNoQuorum", alertstate="firing"}'
        eval_time: 8m
        exp_samples: []
  - name: KVControllerNoQuorum is quiet with metadata in etcd
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '1x8'
      - series: 'up{job="kvcontrollerd", instance="controller-2"}'
        values: '1 0x7'
      - series: 'up{job="kvcontrollerd", instance="controller-3"}'
        values: '1 0x7'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '0x8'
      - series: 'kvcontroller_etcd_up{job="kvcontrollerd", instance="controller-1"}'
        values: '0x8'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNoQuorum", alertstate="firing"}'
        eval_time: 8m
        exp_samples: []
  - name: KVControllerNotServing fires
    interval: 1m
    input_series:
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0x4'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-2"}'
        values: '0x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNotServing", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVControllerNotServing", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVControllerNotServing is quiet
    interval: 1m
    input_series:
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0x4'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-2"}'
        values: '0 1x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNotServing", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVNoRouter fires
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 0x4'
      - series: 'up{job="kvrouter", instance="router-2"}'
        values: '1 0x4'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNoRouter", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNoRouter", alertstate="firing", severity="critical", job="kvrouter"}'
            value: 1
  - name: KVNoRouter is quiet
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 0x4'
      - series: 'up{job="kvrouter", instance="router-2"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNoRouter", alertstate="firing"}'
        eval_time: 5m
        exp_samples: []
  - name: KVClusterOutage fires
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 0x9'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClusterOutage", alertstate="firing"}'
        eval_time: 9m
        exp_samples:
          - labels: 'ALERTS{alertname="KVClusterOutage", alertstate="firing", severity="critical"}'
            value: 1
  - name: KVClusterOutage is quiet
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1x4 0x5'
      - series: 'kvcontroller_serving{job="kvcontrollerd", instance="controller-1"}'
        values: '1 0x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVClusterOutage", alertstate="firing"}'
        eval_time: 9m
        exp_samples: []
  - name: KVNoRouter fires after service discovery has dropped the routers
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 0x3 stale'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNoRouter", alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNoRouter", alertstate="firing", severity="critical", job="kvrouter"}'
            value: 1
  - name: KVNoRouter fires for routers that were never scraped
    interval: 1m
    input_series:
      - series: 'kvcontroller_findings{job="kvcontrollerd", instance="controller-1", code="RK003", severity="critical"}'
        values: '1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNoRouter", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVNoRouter", alertstate="firing", severity="critical", job="kvrouter"}'
            value: 1
  - name: KVNoRouter is quiet if only the targets were removed
    interval: 1m
    input_series:
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '1 1 stale'
      - series: 'kvcontroller_router_members{job="kvcontrollerd", instance="controller-1", state="up"}'
        values: '1x9'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVNoRouter", alertstate="firing"}'
        eval_time: 9m
        exp_samples: []
  - name: KVControllerNotServing fires when none can be scraped
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '0x5'
    promql_expr_test:
      - expr: 'ALERTS{alertname="KVControllerNotServing", alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="KVControllerNotServing", alertstate="firing", severity="critical", job="kvcontrollerd"}'
            value: 1
  - name: KVShardsUnavailable in words
    interval: 1m
    input_series:
      - series: 'kvcontroller_shards{job="kvcontrollerd", instance="controller-1", health="unavailable"}'
        values: '3x5'
      - series: 'kvcontroller_groups{job="kvcontrollerd", instance="controller-1", health="no_quorum"}'
        values: '2x5'
      - series: 'kvcontroller_finding_info{job="kvcontrollerd", instance="controller-1", code="RK010", nodes="node-1,node-2", tables="stocks"}'
        values: '1x5'
      - series: 'up{job="kvnode", instance="node-2"}'
        values: '0x5'
    alert_rule_test:
      - alertname: KVShardsUnavailable
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvcontrollerd, health: unavailable}
            exp_annotations:
              summary: "3 shards are unavailable: 2 groups have lost quorum"
              description: >-
                Their groups have no serving leader or too few live replicas. Requests to them wait, then
                fail. Tables: stocks. Nodes: node-1,node-2. Unreachable: node-2.
              runbook_url: /KVShardsUnavailable.md
              dashboard_url: ""
  - name: KVControllerNotServing in words
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '0x5'
    alert_rule_test:
      - alertname: KVControllerNotServing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvcontrollerd}
            exp_annotations:
              summary: "No active controller: the controllers have lost quorum"
              description: >-
                No controller has been active for a minute. Reads, writes and leader elections continue;
                table creation, moves and repair have stopped. Unreachable: controller-1.
              runbook_url: /KVControllerNotServing.md
              dashboard_url: ""
  - name: KVClusterOutage in words
    interval: 1m
    input_series:
      - series: 'up{job="kvcontrollerd", instance="controller-1"}'
        values: '0x5'
      - series: 'up{job="kvrouter", instance="router-1"}'
        values: '0x5'
    alert_rule_test:
      - alertname: KVClusterOutage
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Several components of the cluster are down"
              description: >-
                These alerts began together: KVControllerNotServing KVNoRouter. Unreachable: controller-1
                router-1.
              runbook_url: /KVClusterOutage.md
              dashboard_url: ""
