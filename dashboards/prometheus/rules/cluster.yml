# The state of each cluster as its active controller reports it. Standbys report nothing, so the
# maximum is the only value; during a failover there may be two for a scrape.
# Aggregations list the labels to keep, because targets may have any others. `cluster` is optional.
groups:
  - name: rangekeeper-cluster
    rules:
      - record: job:kvcontroller_nodes:max
        expr: max by (job, cluster, state) (kvcontroller_nodes)
      - record: job:kvcontroller_groups:max
        expr: max by (job, cluster, health) (kvcontroller_groups)
      - record: job:kvcontroller_shards:max
        expr: max by (job, cluster, health) (kvcontroller_shards)
      - record: job:kvcontroller_operations_in_flight:max
        expr: max by (job, cluster, kind) (kvcontroller_operations_in_flight)
      - record: job:kvcontroller_leader_changes:increase5m
        expr: sum by (job, cluster) (increase(kvcontroller_leader_changes_total[5m]))
      - record: job:kv_targets_up:sum
        expr: sum by (job, cluster) (up{job=~"kvnode|kvrouter|kvcontrollerd"})
      # Clusters that had a target in the last day. Unlike absent(), this can detect that one of
      # several has disappeared from service discovery.
      - record: cluster:kv_targets:present1d
        expr: |2
            group by (cluster) (job:kv_targets_up:sum)
          or
            group by (cluster) (last_over_time(job:kv_targets_up:sum{cluster!=""}[1d]))
          or on ()
            # Only as a last resort: a cluster whose targets were given the label has not disappeared.
            group by (cluster) (last_over_time(job:kv_targets_up:sum[1d]))
      # 0 while a cluster has no active controller, even if none can be scraped.
      - record: job:kvcontroller_serving:max
        expr: |2
            max by (job, cluster) (kvcontroller_serving)
          or on (cluster)
            label_replace(0 * cluster:kv_targets:present1d, "job", "kvcontrollerd", "", "")
