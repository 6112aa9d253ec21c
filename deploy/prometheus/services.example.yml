# Part of a prometheus.yml, for your services in the namespace `default`. Any node answers for all.
scrape_configs:
  # The calls of all services, and the state of the collectors.
  - job_name: ss-govern-telemetry
    metrics_path: /api/v1/telemetry/metrics
    params:
      namespace: [default]
    # With access control:
    # authorization:
    #   credentials_file: /etc/prometheus/ss-govern.token
    static_configs:
      - targets: [127.0.0.1:7421]

  # The own /metrics of the instances that are registered with the metadata metrics=true.
  - job_name: services
    http_sd_configs:
      - url: http://127.0.0.1:7421/api/v1/namespaces/default/targets?metadata=metrics=true
        # With access control. Here, older versions of Prometheus have no default for the type.
        # authorization:
        #   type: Bearer
        #   credentials_file: /etc/prometheus/ss-govern.token
    relabel_configs:
      - source_labels: [__meta_ssg_version]
        target_label: version
      # For instances whose metadata names another port for their metrics.
      - source_labels: [__address__, __meta_ssg_metadata_metrics_port]
        regex: '(.+):\d+;(\d+)'
        replacement: $1:$2
        target_label: __address__
