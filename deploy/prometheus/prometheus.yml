# Prometheus configuration for a qiang cluster. Copy both sections into your own file.
# Use one job per cluster, with a name that starts with "qiang". The rules and the dashboard group by job.

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: qiang
    # A sale may be over within a minute. The dashboard needs an interval of 5 s or less.
    scrape_interval: 5s
    # If the nodes require tokens and use TLS:
    # authorization: {credentials_file: /etc/prometheus/qiang.token}  # a token with the role monitor
    # scheme: https
    # tls_config: {ca_file: /etc/prometheus/ca.pem}
    static_configs:
      # List every node's own address, never a load balancer. These are the demo's addresses.
      - targets: ["127.0.0.1:7400", "127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"]

  # If you run `qiang archive --metrics`. This job's name must start with "archiver", not with "qiang".
  # - job_name: archiver
  #   static_configs:
  #     - targets: ["127.0.0.1:7420"]

  # If you run `qiang sink --metrics`. This job's name must start with "sink".
  # - job_name: sink
  #   static_configs:
  #     - targets: ["127.0.0.1:7410"]
