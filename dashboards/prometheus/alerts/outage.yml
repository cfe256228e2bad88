# Outages of shards, controllers and routers. Of two related alerts, the one that starts first and ends
# last pages and inhibits the other, so they cannot race. The rules share a group because
# KVClusterOutage reads the results of the same evaluation.
groups:
  - name: rangekeeper-outage
    rules:
      - alert: KVShardsUnavailable
        expr: |2
            job:kvcontroller_shards:max{health="unavailable"} > 0
          or
            # A controller failover must not restart the `for` period.
            last_over_time(job:kvcontroller_shards:max{health="unavailable"}[45s]) > 0
          or
              # Without an active controller, rely on the routers, and never assume recovery.
              (
                  min by (cluster) (kvrouter_groups_unroutable) > 0
                or
                  max by (cluster) (ALERTS{alertname="KVShardsUnavailable", alertstate="firing"})
              )
            + on (cluster) group_right ()
              label_replace(job:kvcontroller_serving:max == 0, "health", "unavailable", "", "")
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ with printf `job:kvcontroller_shards:max{cluster=%q, health="unavailable"} > 0` $labels.cluster | query
            }}{{ first . | value }} shards{{ else }}Shards{{ end }} are unavailable
            {{- with printf `job:kvcontroller_groups:max{cluster=%q, health="no_quorum"} > 0` $labels.cluster | query
            }}: {{ first . | value }} groups have lost quorum{{ end }}
          description: >-
            Their groups have no serving leader or too few live replicas. Requests to them wait, then fail.
            {{- with printf `kvcontroller_finding_info{cluster=%q, code="RK010"}` $labels.cluster | query }}
            {{- with first . | label "tables" }} Tables: {{ . }}.{{ end }}
            {{- with first . | label "nodes" }} Nodes: {{ . }}.{{ end }}{{ end }}
            {{- with printf `up{cluster=%q, job="kvnode"} == 0` $labels.cluster | query | sortByLabel "instance" }}
            Unreachable:{{ range $i, $_ := . }}{{ if lt $i 20 }} {{ .Labels.instance }}{{ else if eq $i 20 }} and others{{ end }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVShardsUnavailable.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVGroupsNoQuorum
        expr: |2
            job:kvcontroller_groups:max{health="no_quorum"} > 0
          or
              max by (job, cluster, health) (ALERTS{alertname="KVGroupsNoQuorum", alertstate="firing"})
            and on (cluster)
              job:kvcontroller_serving:max == 0
        for: 90s
        keep_firing_for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ with printf `job:kvcontroller_groups:max{cluster=%q, health="no_quorum"} > 0` $labels.cluster | query
            }}{{ first . | value }} groups{{ else }}Groups{{ end }} have lost quorum
          description: >-
            They lack a majority of live replicas and are unavailable until their nodes return.
            {{- with printf `kvcontroller_finding_info{cluster=%q, code="RK010"}` $labels.cluster | query }}
            {{- with first . | label "tables" }} Tables: {{ . }}.{{ end }}
            {{- with first . | label "nodes" }} Nodes: {{ . }}.{{ end }}{{ end }}
            {{- with printf `up{cluster=%q, job="kvnode"} == 0` $labels.cluster | query | sortByLabel "instance" }}
            Unreachable:{{ range $i, $_ := . }}{{ if lt $i 20 }} {{ .Labels.instance }}{{ else if eq $i 20 }} and others{{ end }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVGroupsNoQuorum.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-troubleshoot{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVControllerNotServing
        expr: job:kvcontroller_serving:max == 0
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            No active controller
            {{- if printf `ALERTS{cluster=%q, alertname="KVControllerNoQuorum"}` $labels.cluster | query
            }}: the controllers have lost quorum{{ end }}
          description: >-
            No controller has been active for a minute. Reads, writes and leader elections continue;
            table creation, moves and repair have stopped.
            {{- with printf `up{cluster=%q, job="kvcontrollerd"} == 0` $labels.cluster | query | sortByLabel "instance" }}
            Unreachable:{{ range $i, $_ := . }}{{ if lt $i 20 }} {{ .Labels.instance }}{{ else if eq $i 20 }} and others{{ end }}{{ end }}.{{ end }}
            {{- range printf `kvcontroller_etcd_up{cluster=%q} == 0` $labels.cluster | query | sortByLabel "instance" }}
            etcd is unavailable to {{ .Labels.instance }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerNotServing.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVControllerNoQuorum
        expr: |2
            sum by (job, cluster) (up{job="kvcontrollerd"})
          <=
            floor(count by (job, cluster) (up{job="kvcontrollerd"}) / 2)
          unless
            # An active controller has a quorum, whatever Prometheus reaches.
            max by (job, cluster) (kvcontroller_serving) == 1
          unless
            # With metadata in etcd one controller is enough.
            count by (job, cluster) (kvcontroller_etcd_up)
        for: 3m
        keep_firing_for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Controllers have lost quorum"
          description: >-
            Only {{ $value }} controllers are reachable. Reads, writes and leader elections continue;
            table creation, moves and repair have stopped.
            {{- with printf `up{cluster=%q, job="kvcontrollerd"} == 0` $labels.cluster | query | sortByLabel "instance" }}
            Unreachable:{{ range $i, $_ := . }}{{ if lt $i 20 }} {{ .Labels.instance }}{{ else if eq $i 20 }} and others{{ end }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVControllerNoQuorum.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVNoRouter
        expr: |2
            (
                job:kv_targets_up:sum{job="kvrouter"}
              or
                # Service discovery may drop dead routers, as controllers of release 0.3 do.
                0 * last_over_time(job:kv_targets_up:sum{job="kvrouter"}[1d])
                  and on (cluster) cluster:kv_targets:present1d
                  unless on (cluster) kvcontroller_router_members{state="up"} > 0
              or
                label_replace(
                  0 * max by (cluster) (kvcontroller_findings{code="RK003"} > 0), "job", "kvrouter", "", ""
                )
            )
          == 0
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "All routers are down"
          description: >-
            None of the routers of cluster {{ or $labels.cluster $externalLabels.cluster }} could be scraped for a
            minute: no client is served.
            {{- with printf `up{cluster=%q, job="kvrouter"} == 0` $labels.cluster | query | sortByLabel "instance" }}
            Unreachable:{{ range $i, $_ := . }}{{ if lt $i 20 }} {{ .Labels.instance }}{{ else if eq $i 20 }} and others{{ end }}{{ end }}.{{ end }}
            {{- range printf `kvcontroller_finding_info{cluster=%q, code="RK006"}` $labels.cluster | query }}
            {{ .Labels.code }}{{ with .Labels.nodes }} on {{ . }}{{ end }}{{ with .Labels.subjects }} ({{ . }}){{ end }}
            {{- with .Labels.tables }}, tables: {{ . }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVNoRouter.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-router{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      # One page for outages that begin within a minute of each other. It starts when the first of them
      # fires and lasts until the last has ended. An outage that begins later than that pages separately,
      # unless this alert is already firing.
      - alert: KVClusterOutage
        expr: |2
              count by (cluster) (ALERTS{alertname=~"KVShardsUnavailable|KVControllerNotServing|KVNoRouter"}) > 1
            and on (cluster)
              ALERTS{alertname=~"KVShardsUnavailable|KVControllerNotServing|KVNoRouter", alertstate="firing"}
            unless on (cluster)
              # The offset selects the previous evaluation.
              ALERTS{alertname=~"KVShardsUnavailable|KVControllerNotServing|KVNoRouter", alertstate="firing"} offset 1ms
          or
              count by (cluster) (ALERTS{alertname=~"KVShardsUnavailable|KVControllerNotServing|KVNoRouter"})
            and on (cluster)
              ALERTS{alertname="KVClusterOutage", alertstate="firing"}
        keep_firing_for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Several components of the cluster are down"
          description: >-
            These alerts began together:
            {{- range printf `ALERTS{cluster=%q, alertname=~"KVShardsUnavailable|KVControllerNotServing|KVNoRouter"}` $labels.cluster | query
            | sortByLabel "alertname" }} {{ .Labels.alertname }}{{ end }}.
            {{- with printf `kvcontroller_finding_info{cluster=%q, code="RK010"}` $labels.cluster | query }}
            {{- with first . | label "tables" }} Tables: {{ . }}.{{ end }}
            {{- with first . | label "nodes" }} Nodes: {{ . }}.{{ end }}{{ end }}
            {{- with printf `up{cluster=%q, job=~"kvnode|kvrouter|kvcontrollerd"} == 0` $labels.cluster | query | sortByLabel "instance" }}
            Unreachable:{{ range $i, $_ := . }}{{ if lt $i 20 }} {{ .Labels.instance }}{{ else if eq $i 20 }} and others{{ end }}{{ end }}.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVClusterOutage.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
