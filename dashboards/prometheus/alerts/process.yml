# Alerts about any daemon: is it there, is it scraped, does it stay up.
groups:
  - name: rangekeeper-process
    rules:
      - alert: KVWatchdog
        expr: vector(1)
        labels:
          severity: none
        annotations:
          summary: "Alerting pipeline heartbeat"
          description: >-
            This alert always fires. Route it to a dead man's switch to detect failures of alert
            delivery.
          # The controllers read this from the heartbeat: the kinds of receiver that failed within 30
          # minutes. Heartbeats to a controller that is down count as failed webhooks, so those are
          # left out meanwhile.
          failing: >-
            {{ range printf `max by (integration) (max_over_time((
            increase(alertmanager_notifications_failed_total{job="rangekeeper-alertmanager", cluster=%q}[5m]) > 0
            unless on (integration)
            label_replace(min_over_time(up{job="kvcontrollerd"}[10m]) == 0, "integration", "webhook", "", "")
            )[25m:1m]))` $labels.cluster | query | sortByLabel "integration" }}{{ .Labels.integration }} {{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVWatchdog.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVTargetsAbsent
        expr: |2
            (
                label_replace(cluster:kv_targets:present1d or on () vector(1), "job", "kvnode", "", "")
              or
                label_replace(cluster:kv_targets:present1d or on () vector(1), "job", "kvrouter", "", "")
              or
                label_replace(cluster:kv_targets:present1d or on () vector(1), "job", "kvcontrollerd", "", "")
            )
          unless on (job, cluster)
            up{job=~"kvnode|kvrouter|kvcontrollerd"}
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no {{ $labels.job }} targets"
          description: >-
            Job {{ $labels.job }} has had no targets for 15 minutes, so its alerts cannot fire.
          runbook_url: "{{ $externalLabels.runbooks }}/KVTargetsAbsent.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVNodeDown
        expr: |2
            up{job="kvnode"} == 0
          unless on (cluster, instance)
            # Nodes in maintenance are exempt. A target label `node` renames ours to `exported_node`.
            label_replace(
              max by (cluster, node) (
                label_replace(kvcontroller_node_maintenance, "node", "$1", "exported_node", "(.+)")
              ) == 1,
              "instance", "$1", "node", "(.+)"
            )
        for: 2m
        keep_firing_for: 90s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: >-
            {{ $labels.instance }} of cluster {{ or $labels.cluster $externalLabels.cluster }} could not be scraped
            for 2 minutes, and is not in maintenance.{{ with
            printf `job:kvcontroller_shards:max{cluster=%q, health="under_replicated"}` $labels.cluster | query
            }}{{ if eq (. | first | value) 0.0
            }} No shard is under-replicated; restart or remove the node.{{ else
            }} {{ . | first | value }} shards are under-replicated.{{ end }}{{ end }}
            {{- if printf `kvcontroller_replicas_irreplaceable{cluster=%q} > 0` $labels.cluster | query }}
            The cluster has no spare capacity.{{ end }}
          runbook_url: "{{ $externalLabels.runbooks }}/KVNodeDown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-node?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVRouterDown
        expr: up{job="kvrouter"} == 0
        for: 2m
        keep_firing_for: 90s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: >-
            {{ $labels.instance }} of cluster {{ or $labels.cluster $externalLabels.cluster }} could not be scraped
            for 2 minutes. Its clients have to use another router.
          runbook_url: "{{ $externalLabels.runbooks }}/KVRouterDown.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-router?var-instance={{ $labels.instance }}{{ with $labels.cluster }}&var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVProcessFlapping
        expr: |
          changes(process_start_time_seconds{job=~"kvnode|kvrouter|kvcontrollerd"}[15m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is crash-looping"
          description: >-
            {{ $labels.instance }} ({{ $labels.job }}) was started {{ $value }} times in 15
            minutes.
          runbook_url: "{{ $externalLabels.runbooks }}/KVProcessFlapping.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVFileDescriptors
        expr: process_open_fds{job=~"kvnode|kvrouter|kvcontrollerd"} / process_max_fds > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors"
          description: >-
            {{ $labels.instance }} ({{ $labels.job }}) uses {{ $value | humanizePercentage }} of its
            open file limit. At the limit it cannot accept connections or open files.
          runbook_url: "{{ $externalLabels.runbooks }}/KVFileDescriptors.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVMemoryPressure
        expr: kv_memory_used_bytes{job=~"kvnode|kvrouter|kvcontrollerd"} / kv_memory_limit_bytes >= 0.9
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running out of memory"
          description: >-
            {{ $value | humanizePercentage }} of the memory available to {{ $labels.instance }}
            ({{ $labels.job }}) is in use. At the limit it stalls, or the kernel kills it.
          runbook_url: "{{ $externalLabels.runbooks }}/KVMemoryPressure.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVOutOfMemory
        expr: kv_oom_killed{job=~"kvnode|kvrouter|kvcontrollerd"} == 1 and time() - process_start_time_seconds < 3600
        keep_firing_for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} was killed for lack of memory"
          description: >-
            The kernel killed {{ $labels.instance }} ({{ $labels.job }}) for lack of memory. It has
            restarted within the last hour.
          runbook_url: "{{ $externalLabels.runbooks }}/KVOutOfMemory.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVVersionSkew
        expr: |2
          count by (cluster) (
            count by (cluster, version) (
              # A target label `version` renames the metric's own to `exported_version`.
              label_replace(
                kv_build_info{job=~"kvnode|kvrouter|kvcontrollerd"}, "version", "$1", "exported_version", "(.+)"
              )
            )
          ) > 1
        for: 4h
        labels:
          severity: warning
        annotations:
          summary: "Daemons are running {{ $value }} different versions"
          description: >-
            The daemons of cluster {{ or $labels.cluster $externalLabels.cluster }} have run {{ $value }} different
            versions for four hours. An upgrade is unfinished.
          runbook_url: "{{ $externalLabels.runbooks }}/KVVersionSkew.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVConfigReloadFailed
        expr: kv_config_last_reload_successful{job=~"kvnode|kvrouter|kvcontrollerd"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Configuration reload failed on {{ $labels.instance }}"
          description: >-
            {{ $labels.instance }} ({{ $labels.job }}) found an error in its settings and kept the old
            ones. Its next start will fail.
          runbook_url: "{{ $externalLabels.runbooks }}/KVConfigReloadFailed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVClockOffset
        # 60 % of the 500 ms that docs/internals/clocks.md allows.
        expr: abs(kv_clock_offset_seconds{job=~"kvnode|kvrouter|kvcontrollerd"}) > 0.3
        for: 5m
        keep_firing_for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Clock skew on {{ $labels.instance }}"
          description: >-
            The wall clock of {{ $labels.instance }} ({{ $labels.job }}) differs from the cluster
            time by {{ $value | humanizeDuration }}.
          runbook_url: "{{ $externalLabels.runbooks }}/KVClockOffset.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVCertificateExpiring
        expr: (kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd"} - time() < 30 * 86400) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 30 days"
          description: >-
            A certificate of {{ $labels.instance }} ({{ $labels.use }}) expires in {{ $value |
            humanizeDuration }}.
          runbook_url: "{{ $externalLabels.runbooks }}/KVCertificateExpiring.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVCertificateExpiring
        expr: |2
            # 0: cannot be read.
            kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd"} == 0
          or
            kv_tls_certificate_expiry_timestamp_seconds{job="kvcontrollerd"} - time() < 7 * 86400
        for: 1h
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            A certificate of {{ $labels.instance }} {{ if $value }}expires within a week{{ else }}cannot
            be read{{ end }}
          description: >-
            A certificate of {{ $labels.instance }} ({{ $labels.use }}) {{ if eq $value 0.0 }}cannot be
            read{{ else if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{
            end }}. Without it no controller reaches etcd, and none is active.
          runbook_url: "{{ $externalLabels.runbooks }}/KVCertificateExpiring.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-control-plane{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVCertificateNotRenewed
        expr: |
          kv_security_certificate_expiry_timestamp_seconds{job=~"kvnode|kvrouter|kvcontrollerd"} - time() < 10 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Certificate renewal is failing on {{ $labels.instance }}"
          description: >-
            The mTLS certificate of {{ $labels.instance }} ({{ $labels.job }}) {{
            if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}.
          runbook_url: "{{ $externalLabels.runbooks }}/KVCertificateNotRenewed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
      - alert: KVCertificateNotRenewed
        expr: |
          kv_security_certificate_expiry_timestamp_seconds{job=~"kvnode|kvrouter|kvcontrollerd"} - time() < 2 * 86400
        for: 15m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within two days"
          description: >-
            The mTLS certificate of {{ $labels.instance }} ({{ $labels.job }}) {{
            if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}.
            After expiry, other daemons reject it if authentication is required.
          runbook_url: "{{ $externalLabels.runbooks }}/KVCertificateNotRenewed.md"
          dashboard_url: "{{ with $externalLabels.grafana }}{{ . }}/d/rangekeeper-overview{{ with $labels.cluster }}?var-cluster={{ urlquery . }}{{ end }}{{ end }}"
