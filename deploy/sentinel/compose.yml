# A primary, two replicas and three sentinels:  docker compose -f deploy/sentinel/compose.yml up
# Sentinels give every client the same address. These containers therefore use the host's network, where one
# address works for all clients. docs/containers.md says more.
#
#   SHOAL_ANNOUNCE   address announced to clients, servers and sentinels    (127.0.0.1: this machine only)
#   SHOAL_BIND       address to listen on; 0.0.0.0 for other machines       (127.0.0.1: this machine only)
#   SHOAL_PASSWORD   password of servers and sentinels                      (none)
#   SHOAL_CACHE      yes: servers do not sync each write to disk            (no)
#   SHOAL_SERVER_1_PORT, SHOAL_SENTINEL_1_PORT; likewise for 2 and 3        (6379 to 6381, 26379 to 26381)
#
# A SHOAL_BIND that other machines can reach needs SHOAL_PASSWORD, or SHOAL_ALLOW_EMPTY_PASSWORD=yes.

name: shoal-sentinel

x-shoal: &shoal
  image: shoal:${SHOAL_TAG:-latest}
  pull_policy: never
  entrypoint: [start-watched]
  network_mode: host
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  read_only: true
  tmpfs: [/tmp]
  # A large data set takes minutes to save, and to load (start_period).
  stop_grace_period: 600s
  restart: unless-stopped
  ulimits:
    nofile: 16384
  healthcheck:
    test: [CMD, node-health]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 600s

x-environment: &environment
  SHOAL_ANNOUNCE: ${SHOAL_ANNOUNCE:-127.0.0.1}
  SHOAL_BIND: ${SHOAL_BIND:-127.0.0.1}
  SHOAL_PASSWORD: ${SHOAL_PASSWORD:-}
  SHOAL_CACHE: ${SHOAL_CACHE:-}
  SHOAL_ALLOW_EMPTY_PASSWORD: ${SHOAL_ALLOW_EMPTY_PASSWORD:-no}
  SHOAL_REPLICAS: >-
    ${SHOAL_ANNOUNCE:-127.0.0.1}:${SHOAL_SERVER_2_PORT:-6380}
    ${SHOAL_ANNOUNCE:-127.0.0.1}:${SHOAL_SERVER_3_PORT:-6381}
  SHOAL_DOWN_AFTER: "5000"
  # Longer than SHOAL_DOWN_AFTER plus a failover: see deploy/bin/start-node.
  SHOAL_RESTART_DELAY: "10"

services:
  server-1:
    <<: *shoal
    # For all services. Several builds of one tag would collide.
    build: {context: ../.., dockerfile: deploy/Dockerfile}
    command: [server, "${SHOAL_SERVER_1_PORT:-6379}"]
    environment: {<<: *environment, SHOAL_PORT: "${SHOAL_SERVER_1_PORT:-6379}"}
    volumes: ["server-1:/data"]

  server-2:
    <<: *shoal
    command: [server, "${SHOAL_SERVER_2_PORT:-6380}", "${SHOAL_ANNOUNCE:-127.0.0.1}", "${SHOAL_SERVER_1_PORT:-6379}"]
    environment: {<<: *environment, SHOAL_PORT: "${SHOAL_SERVER_2_PORT:-6380}"}
    volumes: ["server-2:/data"]

  server-3:
    <<: *shoal
    command: [server, "${SHOAL_SERVER_3_PORT:-6381}", "${SHOAL_ANNOUNCE:-127.0.0.1}", "${SHOAL_SERVER_1_PORT:-6379}"]
    environment: {<<: *environment, SHOAL_PORT: "${SHOAL_SERVER_3_PORT:-6381}"}
    volumes: ["server-3:/data"]

  sentinel-1:
    <<: *shoal
    command: [sentinel, "${SHOAL_SENTINEL_1_PORT:-26379}", "${SHOAL_ANNOUNCE:-127.0.0.1}", "${SHOAL_SERVER_1_PORT:-6379}"]
    environment: {<<: *environment, SHOAL_PORT: "${SHOAL_SENTINEL_1_PORT:-26379}"}
    volumes: ["sentinel-1:/data"]
    depends_on: &served
      server-1: {condition: service_healthy}
      server-2: {condition: service_healthy}
      server-3: {condition: service_healthy}

  sentinel-2:
    <<: *shoal
    command: [sentinel, "${SHOAL_SENTINEL_2_PORT:-26380}", "${SHOAL_ANNOUNCE:-127.0.0.1}", "${SHOAL_SERVER_1_PORT:-6379}"]
    environment: {<<: *environment, SHOAL_PORT: "${SHOAL_SENTINEL_2_PORT:-26380}"}
    volumes: ["sentinel-2:/data"]
    depends_on: *served

  sentinel-3:
    <<: *shoal
    command: [sentinel, "${SHOAL_SENTINEL_3_PORT:-26381}", "${SHOAL_ANNOUNCE:-127.0.0.1}", "${SHOAL_SERVER_1_PORT:-6379}"]
    environment: {<<: *environment, SHOAL_PORT: "${SHOAL_SENTINEL_3_PORT:-26381}"}
    volumes: ["sentinel-3:/data"]
    depends_on: *served

volumes:
  server-1:
  server-2:
  server-3:
  sentinel-1:
  sentinel-2:
  sentinel-3:
