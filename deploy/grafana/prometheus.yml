# Prometheus scrapes the nodes of docker-compose.yml, as extended by grafana/compose.yml.
global:
  scrape_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: shoal
    static_configs:
      - targets: [node-1:9121, node-2:9121, node-3:9121, node-4:9121, node-5:9121, node-6:9121]
