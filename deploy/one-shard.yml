# Three nodes as one shard that takes any keys, in place of the six of docker-compose.yml:
#   docker compose -f deploy/one-shard.yml up
# It has that file's variables and ports. docs/one-shard.md says what it is for.

name: shoal-one-shard

x-environment: &environment
  SHOAL_PASSWORD: ${SHOAL_PASSWORD:-}

# Without it, `appendonly` would make new nodes caches.
x-mode: &mode
  SHOAL_CACHE: ${SHOAL_CACHE:-no}

x-joined: &joined
  condition: service_healthy

services:
  node-1:
    extends: {file: ../docker-compose.yml, service: node-1}
    command: [--port, "${SHOAL_NODE_1_PORT:-7000}", --cluster-port, "17000", --cluster-one-shard, "yes", --appendonly, "yes"]
    environment: *mode

  node-2:
    extends: {file: ../docker-compose.yml, service: node-2}
    command: [--port, "${SHOAL_NODE_2_PORT:-7001}", --cluster-port, "17001", --cluster-one-shard, "yes", --appendonly, "yes"]
    environment: *mode

  node-3:
    extends: {file: ../docker-compose.yml, service: node-3}
    command: [--port, "${SHOAL_NODE_3_PORT:-7002}", --cluster-port, "17002", --cluster-one-shard, "yes", --appendonly, "yes"]
    environment: *mode

  balancer:
    extends: {file: ../docker-compose.yml, service: balancer}
    environment: {SHOAL_NODE_4: "", SHOAL_NODE_5: "", SHOAL_NODE_6: ""}

  # The next two are as in docker-compose.yml. They cannot extend those, which depend on six nodes.
  create:
    image: &image shoal:${SHOAL_TAG:-latest}
    pull_policy: never
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/tmp]
    entrypoint: [ctl, cluster, create]
    command:
      - node-1:${SHOAL_NODE_1_PORT:-7000}
      - node-2:${SHOAL_NODE_2_PORT:-7001}
      - node-3:${SHOAL_NODE_3_PORT:-7002}
      - --replicas
      - "2"
      - --if-missing
      - --timeout
      - "60"
      - --yes
    environment: *environment
    networks: [shoal]
    restart: "no"
    healthcheck: {disable: true}
    depends_on:
      node-1: *joined
      node-2: *joined
      node-3: *joined

  ready:
    image: *image
    pull_policy: never
    deploy: {replicas: 0}
    networks: [shoal]
    depends_on:
      create: {condition: service_completed_successfully}

networks:
  shoal:
    ipam:
      config:
        - subnet: ${SHOAL_NET:-172.30.77}.0/24
          gateway: ${SHOAL_NET:-172.30.77}.1
          ip_range: ${SHOAL_NET:-172.30.77}.192/26

volumes:
  node-1:
  node-2:
  node-3:
