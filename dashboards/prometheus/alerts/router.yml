# Alerts about single routers.
groups:
  - name: rangekeeper-router
    rules:
      - alert: KVRouterStaleRoutes
        expr: |2
            instance:kvrouter_stale_routes:ratio_rate5m > 0.05
          or
            # The offset allows for scrapes that are not simultaneous.
            kvrouter_route_epoch < on (cluster) group_left () max by (cluster) (kvrouter_route_epoch offset 2m)
          or
            kvrouter_controller_connected == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a stale shard map"
          description: >-
            {{ $labels.instance }} is sending requests to shards' former nodes, has an older map than
            another router, or has no controller connection.
          runbook_url: "{{ $externalLabels.runbooks }}/KVRouterStaleRoutes.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-router?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVRouterUnroutable
        expr: kvrouter_groups_unroutable > 0
        # Longer than KVShardsUnavailable, which inhibits it.
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} groups"
          description: >-
            The leaders of {{ $value }} groups are unknown to {{ $labels.instance }} or unreachable from
            it. Requests to them wait, then fail.
          runbook_url: "{{ $externalLabels.runbooks }}/KVRouterUnroutable.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-router?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVAccessRefused
        expr: |2
            sum without (reason) (
              rate(kvrouter_access_refused_total{reason=~"handshake|certificate|password"}[5m])
            )
          > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Client authentication failures on {{ $labels.instance }}"
          description: >-
            {{ $labels.instance }} has had authentication failures for 15 minutes, currently
            {{ $value | humanize }} per second. A client is misconfigured or guessing passwords.
          runbook_url: "{{ $externalLabels.runbooks }}/KVAccessRefused.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-router?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
