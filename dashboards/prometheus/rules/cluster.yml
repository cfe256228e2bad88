# The state of the cluster as the active controller reports it. Standbys report nothing, so the
# maximum is the only value; during a failover there may be two for a scrape.
groups:
  - name: rangekeeper-cluster
    rules:
      - record: job:kvcontroller_nodes:max
        expr: max without (instance) (kvcontroller_nodes)
      - record: job:kvcontroller_groups:max
        expr: max without (instance) (kvcontroller_groups)
      - record: job:kvcontroller_shards:max
        expr: max without (instance) (kvcontroller_shards)
      - record: job:kvcontroller_operations_in_flight:max
        expr: max without (instance) (kvcontroller_operations_in_flight)
      - record: job:kvcontroller_leader_changes:increase5m
        expr: sum without (instance) (increase(kvcontroller_leader_changes_total[5m]))
