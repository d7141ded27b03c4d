# Merge these entries into your Prometheus configuration. The rules depend on the job's name.
rule_files:
  - rules.yml

scrape_configs:
  - job_name: idempotency
    scrape_interval: 15s
    static_configs:
      - targets: ['127.0.0.1:9237']
