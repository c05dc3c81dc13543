# Scrapes every process of one qiang cluster. The alerts depend on the names of the jobs.
rule_files: [qiang-alerts.yml]

scrape_configs:
  - job_name: qiang
    scrape_interval: 5s
    scheme: https
    tls_config: {ca_file: qiang-authority.pem}
    authorization: {credentials_file: qiang.token}
    file_sd_configs:
      - files: [qiang-node-*.yml]
  - job_name: archiver
    scrape_interval: 5s
    file_sd_configs:
      - files: [qiang-archiver.yml]
  - job_name: sink
    scrape_interval: 5s
    file_sd_configs:
      - files: [qiang-sink.yml]
