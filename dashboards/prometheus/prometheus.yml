# An example: Prometheus for one cluster, 2.42 or newer. See dashboards/README.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
  external_labels:
    cluster: main
    # Where the pages of Runbooks/ and Grafana are; alerts link to them.
    runbooks: https://wiki.example/rangekeeper/runbooks
    grafana: https://grafana.example

rule_files:
  - rules/*.yml
  - alerts/*.yml

# One file for each kind of daemon, reread when it changes. `instance` is the daemon's name, as kvctl
# calls it. With several clusters, give every target a `cluster` label. `honor_labels` keeps a target
# label such as `state` or `disk` from displacing a metric's own.
scrape_configs:
  - job_name: kvcontrollerd
    honor_labels: true
    file_sd_configs:
      - files: [targets/kvcontrollerd.yml]
    # In each job whose daemons have admin.tls: the file is what `kvctl certs ca` prints.
    # scheme: https
    # tls_config: {ca_file: authority.pem}
    # Where admin.open leaves metrics out: a file with admin.token.
    # authorization: {credentials_file: admin.token}
  - job_name: kvnode
    honor_labels: true
    file_sd_configs:
      - files: [targets/kvnode.yml]
    # Or, in each job, instead of the file: service discovery. List all controllers.
    # With https each entry needs a tls_config of its own.
    # http_sd_configs:
    #   - url: http://10.0.1.1:7301/targets/kvnode
    #   - url: http://10.0.1.2:7301/targets/kvnode
  - job_name: kvrouter
    honor_labels: true
    file_sd_configs:
      - files: [targets/kvrouter.yml]
  # Lets `kvctl doctor` report notifications that fail.
  # - job_name: rangekeeper-alertmanager
  #   static_configs:
  #     - targets: [localhost:9093]

alerting:
  # The two addresses serve the links and need not be on the alerts.
  alert_relabel_configs:
    - regex: runbooks|grafana
      action: labeldrop
  alertmanagers:
    - static_configs:
        - targets: [localhost:9093]
