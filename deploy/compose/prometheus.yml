# The Prometheus of compose.yaml. For your own Prometheus, start from ../prometheus/prometheus.yml.
global:
  scrape_interval: 5s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: qiang
    authorization: {credentials_file: /run/qiang/monitor.token}
    static_configs:
      - targets: ["node-1:7400", "node-2:7400", "node-3:7400", "node-4:7400"]
  - job_name: sink
    static_configs:
      - targets: ["sink:7410"]
