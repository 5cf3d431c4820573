global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [alerts.yml]
scrape_configs:
  # The dashboard and the alerts expect one job for each cluster.
  - job_name: visits
    static_configs:
      - targets: ["127.0.0.1:8601", "127.0.0.1:8602", "127.0.0.1:8603"]
