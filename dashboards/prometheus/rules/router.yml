# What clients see, over the windows of the burn-rate alerts. Errors are those of the service; what a
# client asks wrongly (`invalid`) and a condition that does not hold (`condition`) are none. A request
# is slow above 102.4 ms, a bound of the histogram's buckets.
groups:
  - name: rangekeeper-slo
    rules:
      - record: job:kvrouter_requests:rate5m
        expr: sum by (job, cluster) (rate(kvrouter_requests_total[5m]))
      - record: job:kvrouter_errors:ratio_rate5m
        expr: |2
            sum by (job, cluster) (
              rate(kvrouter_requests_total{result=~"unknown|unavailable|overloaded|failed"}[5m])
            )
          /
            job:kvrouter_requests:rate5m
      - record: job:kvrouter_requests:rate1h
        expr: sum by (job, cluster) (rate(kvrouter_requests_total[1h]))
      - record: job:kvrouter_errors:ratio_rate1h
        expr: |2
            sum by (job, cluster) (
              rate(kvrouter_requests_total{result=~"unknown|unavailable|overloaded|failed"}[1h])
            )
          /
            job:kvrouter_requests:rate1h
      - record: job:kvrouter_requests:rate2h
        expr: sum by (job, cluster) (rate(kvrouter_requests_total[2h]))
      - record: job:kvrouter_errors:ratio_rate2h
        expr: |2
            sum by (job, cluster) (
              rate(kvrouter_requests_total{result=~"unknown|unavailable|overloaded|failed"}[2h])
            )
          /
            job:kvrouter_requests:rate2h
      - record: job:kvrouter_requests:rate1d
        expr: sum by (job, cluster) (rate(kvrouter_requests_total[1d]))
      - record: job:kvrouter_errors:ratio_rate1d
        expr: |2
            sum by (job, cluster) (
              rate(kvrouter_requests_total{result=~"unknown|unavailable|overloaded|failed"}[1d])
            )
          /
            job:kvrouter_requests:rate1d
      - record: job:kvrouter_slow:ratio_rate5m
        expr: |2
            1
          -
              sum by (job, cluster) (
                rate(kvrouter_request_duration_seconds_bucket{le="0.1024"}[5m])
              )
            /
              sum by (job, cluster) (rate(kvrouter_request_duration_seconds_count[5m]))
      - record: job:kvrouter_slow:ratio_rate1h
        expr: |2
            1
          -
              sum by (job, cluster) (
                rate(kvrouter_request_duration_seconds_bucket{le="0.1024"}[1h])
              )
            /
              sum by (job, cluster) (rate(kvrouter_request_duration_seconds_count[1h]))
  - name: rangekeeper-router
    rules:
      - record: job_op:kvrouter_requests:rate5m
        expr: sum by (job, cluster, op) (rate(kvrouter_requests_total[5m]))
      - record: job_op:kvrouter_request_duration_seconds:p99_5m
        expr: |2
          histogram_quantile(
            0.99, sum by (job, cluster, op, le) (rate(kvrouter_request_duration_seconds_bucket[5m]))
          )
      - record: instance:kvrouter_requests_shed:ratio_rate5m
        expr: |2
            sum without (reason) (rate(kvrouter_requests_shed_total[5m]))
          /
            rate(kvrouter_operations_total[5m])
      - record: instance:kvrouter_stale_routes:ratio_rate5m
        expr: |2
            sum without (result) (rate(kvrouter_route_lookups_total{result="stale"}[5m]))
          /
            sum without (result) (rate(kvrouter_route_lookups_total[5m]))
