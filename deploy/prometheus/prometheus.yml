# What Prometheus needs to watch a cluster: take both sections over into your own file.
# A cluster is a job whose name begins with "qiang". Rules and dashboard tell clusters apart by it.

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: qiang
    # A sale may be over within a minute. The dashboard needs 5 s or less.
    scrape_interval: 5s
    # Where nodes ask for tokens, and speak TLS:
    # authorization: {credentials_file: /etc/prometheus/qiang.token}  # one token of the role client
    # scheme: https
    # tls_config: {ca_file: /etc/prometheus/authority.pem}
    static_configs:
      # Every node by its own address, never through a load balancer. These are the demo's.
      - targets: ["127.0.0.1:7400", "127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"]
