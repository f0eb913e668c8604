# Metrics of the six nodes in Grafana, at http://127.0.0.1:3000 (no login, read only):
#   docker compose -f docker-compose.yml -f deploy/grafana/compose.yml up
# SHOAL_GRAFANA_PORT changes that port.
# Paths are relative to docker-compose.yml. The nodes' metrics are reachable only inside the Compose network.

services:
  node-1:
    command: [--port, "${SHOAL_NODE_1_PORT:-7000}", --cluster-port, "17000",
              --metrics-port, "9121", --metrics-bind, "0.0.0.0"]

  node-2:
    command: [--port, "${SHOAL_NODE_2_PORT:-7001}", --cluster-port, "17001",
              --metrics-port, "9121", --metrics-bind, "0.0.0.0"]

  node-3:
    command: [--port, "${SHOAL_NODE_3_PORT:-7002}", --cluster-port, "17002",
              --metrics-port, "9121", --metrics-bind, "0.0.0.0"]

  node-4:
    command: [--port, "${SHOAL_NODE_4_PORT:-7003}", --cluster-port, "17003",
              --metrics-port, "9121", --metrics-bind, "0.0.0.0"]

  node-5:
    command: [--port, "${SHOAL_NODE_5_PORT:-7004}", --cluster-port, "17004",
              --metrics-port, "9121", --metrics-bind, "0.0.0.0"]

  node-6:
    command: [--port, "${SHOAL_NODE_6_PORT:-7005}", --cluster-port, "17005",
              --metrics-port, "9121", --metrics-bind, "0.0.0.0"]

  prometheus:
    image: prom/prometheus:v2.53.0
    volumes:
      - ./deploy/grafana/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/grafana/alerts.yml:/etc/prometheus/alerts.yml:ro
    networks: [shoal]
    restart: unless-stopped

  grafana:
    image: grafana/grafana:11.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/shoal.json
    volumes:
      - ./deploy/grafana/shoal.json:/etc/grafana/dashboards/shoal.json:ro
      - ./deploy/grafana/datasource.yml:/etc/grafana/provisioning/datasources/shoal.yml:ro
      - ./deploy/grafana/provider.yml:/etc/grafana/provisioning/dashboards/shoal.yml:ro
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_GRAFANA_PORT:-3000}:3000"]
    networks: [shoal]
    restart: unless-stopped
