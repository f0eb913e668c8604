# Six nodes and the cluster they form:  docker compose up
# docs/containers.md says which client uses which address.
#
#   SHOAL_ANNOUNCE    address or name that clients outside are sent to       (127.0.0.1: this machine alone)
#   SHOAL_BIND        address of this machine that the ports are opened on   (127.0.0.1: this machine alone)
#   SHOAL_NODE_1_PORT port of node-1, here and inside; likewise for 2 to 6   (7000 to 7005)
#   SHOAL_PROXY_PORT  port of this machine that serves the whole cluster     (7379)
#   SHOAL_PASSWORD    password for clients and among nodes                   (none)
#   SHOAL_CACHE       yes: new nodes are faster, but can lose writes         (no)
#   SHOAL_NET         first three bytes of the network, if these are taken   (172.30.77)
#   SHOAL_MEMORY      memory limit of each node; 80 % of it is for data      (1g)
#
# A SHOAL_BIND that other machines can reach needs SHOAL_PASSWORD, or SHOAL_ALLOW_EMPTY_PASSWORD=yes.

name: shoal

x-shoal: &shoal
  image: shoal:${SHOAL_TAG:-latest}
  pull_policy: never
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  read_only: true
  tmpfs: [/tmp]

x-node: &node
  <<: *shoal
  entrypoint:
    - start-node
    - --cluster-enabled
    - "yes"
    - --cluster-node-timeout
    - "5000"
    # The whole cluster as one server, with the unsharded databases 1 to 15.
    - --cluster-proxy-port
    - "7379"
    - --cluster-databases
    - "16"
    - --cluster-unsharded-databases
    - "yes"
    # For the balancer's health checks.
    - --cluster-proxy-ready-port
    - "7380"
    # Of mem_limit. The rest is for the process and for the writes that wait for replicas: keep their limit at
    # about a tenth of it. Below 1g, lower both (docs/memory.md).
    - --maxmemory
    - 80%
    - --client-output-buffer-limit
    - replica 96mb 64mb 60
    # Of maxmemory. When clients' buffers exceed it, the largest client is disconnected.
    - --maxmemory-clients
    - 25%
    # Clients inside the network are sent to nodes' addresses in it, all others to this name and the published ports.
    - --cluster-preferred-endpoint-type
    - hostname
    - --cluster-announce-hostname
    - ${SHOAL_ANNOUNCE:-127.0.0.1}
    - --cluster-announce-proxy-endpoint
    - ${SHOAL_ANNOUNCE:-127.0.0.1}:${SHOAL_PROXY_PORT:-7379}
    - --cluster-inside-networks
    - ${SHOAL_NET:-172.30.77}.128/25
    - 127.0.0.1/32
    - --requirepass
    - ${SHOAL_PASSWORD:-}
  mem_limit: ${SHOAL_MEMORY:-1g}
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
  SHOAL_PASSWORD: ${SHOAL_PASSWORD:-}
  SHOAL_CACHE: ${SHOAL_CACHE:-}

x-node-environment: &node-environment
  <<: *environment
  # Must be the address in `ports`: without a password, nothing else keeps other machines out.
  SHOAL_PUBLISHED_ON: ${SHOAL_BIND:-127.0.0.1}
  SHOAL_ALLOW_EMPTY_PASSWORD: ${SHOAL_ALLOW_EMPTY_PASSWORD:-no}

x-joined: &joined
  condition: service_healthy

services:
  node-1:
    <<: *node
    # For all services. Several builds of one tag would collide.
    build: {context: ., dockerfile: deploy/Dockerfile}
    # The bus port is fixed, so that the nodes find each other after their client ports have changed.
    command: [--port, "${SHOAL_NODE_1_PORT:-7000}", --cluster-port, "17000"]
    environment: {<<: *node-environment, SHOAL_PORT: "${SHOAL_NODE_1_PORT:-7000}"}
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_NODE_1_PORT:-7000}:${SHOAL_NODE_1_PORT:-7000}"]
    networks: {shoal: {aliases: [cluster], ipv4_address: "${SHOAL_NET:-172.30.77}.131"}}
    volumes: ["node-1:/data"]

  node-2:
    <<: *node
    command: [--port, "${SHOAL_NODE_2_PORT:-7001}", --cluster-port, "17001"]
    environment: {<<: *node-environment, SHOAL_PORT: "${SHOAL_NODE_2_PORT:-7001}"}
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_NODE_2_PORT:-7001}:${SHOAL_NODE_2_PORT:-7001}"]
    networks: {shoal: {aliases: [cluster], ipv4_address: "${SHOAL_NET:-172.30.77}.132"}}
    volumes: ["node-2:/data"]

  node-3:
    <<: *node
    command: [--port, "${SHOAL_NODE_3_PORT:-7002}", --cluster-port, "17002"]
    environment: {<<: *node-environment, SHOAL_PORT: "${SHOAL_NODE_3_PORT:-7002}"}
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_NODE_3_PORT:-7002}:${SHOAL_NODE_3_PORT:-7002}"]
    networks: {shoal: {aliases: [cluster], ipv4_address: "${SHOAL_NET:-172.30.77}.133"}}
    volumes: ["node-3:/data"]

  node-4:
    <<: *node
    command: [--port, "${SHOAL_NODE_4_PORT:-7003}", --cluster-port, "17003"]
    environment: {<<: *node-environment, SHOAL_PORT: "${SHOAL_NODE_4_PORT:-7003}"}
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_NODE_4_PORT:-7003}:${SHOAL_NODE_4_PORT:-7003}"]
    networks: {shoal: {aliases: [cluster], ipv4_address: "${SHOAL_NET:-172.30.77}.134"}}
    volumes: ["node-4:/data"]

  node-5:
    <<: *node
    command: [--port, "${SHOAL_NODE_5_PORT:-7004}", --cluster-port, "17004"]
    environment: {<<: *node-environment, SHOAL_PORT: "${SHOAL_NODE_5_PORT:-7004}"}
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_NODE_5_PORT:-7004}:${SHOAL_NODE_5_PORT:-7004}"]
    networks: {shoal: {aliases: [cluster], ipv4_address: "${SHOAL_NET:-172.30.77}.135"}}
    volumes: ["node-5:/data"]

  node-6:
    <<: *node
    command: [--port, "${SHOAL_NODE_6_PORT:-7005}", --cluster-port, "17005"]
    environment: {<<: *node-environment, SHOAL_PORT: "${SHOAL_NODE_6_PORT:-7005}"}
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_NODE_6_PORT:-7005}:${SHOAL_NODE_6_PORT:-7005}"]
    networks: {shoal: {aliases: [cluster], ipv4_address: "${SHOAL_NET:-172.30.77}.136"}}
    volumes: ["node-6:/data"]

  # A host port leads to one container, so HAProxy passes it on to the nodes that can serve.
  # Inside the network, the name `cluster` leads to all nodes.
  balancer:
    <<: *shoal
    entrypoint: [start-balancer]
    command: [/etc/haproxy/haproxy.cfg]
    environment:
      <<: *node-environment
      SHOAL_NODE_1: ${SHOAL_NET:-172.30.77}.131
      SHOAL_NODE_2: ${SHOAL_NET:-172.30.77}.132
      SHOAL_NODE_3: ${SHOAL_NET:-172.30.77}.133
      SHOAL_NODE_4: ${SHOAL_NET:-172.30.77}.134
      SHOAL_NODE_5: ${SHOAL_NET:-172.30.77}.135
      SHOAL_NODE_6: ${SHOAL_NET:-172.30.77}.136
    ports: ["${SHOAL_BIND:-127.0.0.1}:${SHOAL_PROXY_PORT:-7379}:7379"]
    # Its clients are outside, so it is not in cluster-inside-networks.
    networks: {shoal: {ipv4_address: "${SHOAL_NET:-172.30.77}.2"}}
    restart: unless-stopped
    # HAProxy derives its limit of clients from this: about half of it.
    ulimits:
      nofile: 32768
    healthcheck:
      test: [CMD, node-health, "7379"]
      interval: 5s
      timeout: 3s
      retries: 3
      start_period: 600s

  # Joins the nodes and ends. The next time it finds the cluster there, waits until all is well with it, and ends too.
  create:
    <<: *shoal
    entrypoint: [ctl, cluster, create]
    command:
      - node-1:${SHOAL_NODE_1_PORT:-7000}
      - node-2:${SHOAL_NODE_2_PORT:-7001}
      - node-3:${SHOAL_NODE_3_PORT:-7002}
      - node-4:${SHOAL_NODE_4_PORT:-7003}
      - node-5:${SHOAL_NODE_5_PORT:-7004}
      - node-6:${SHOAL_NODE_6_PORT:-7005}
      - --replicas
      - "1"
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
      node-4: *joined
      node-5: *joined
      node-6: *joined

  # Has no container. `up --wait` takes the exit of `create` for a failure, unless a service depends on it.
  ready:
    <<: *shoal
    deploy: {replicas: 0}
    networks: [shoal]
    depends_on:
      create: {condition: service_completed_successfully}

networks:
  shoal:
    ipam:
      config:
        - subnet: ${SHOAL_NET:-172.30.77}.0/24
          # The gateway speaks for this machine, so it is kept out of the half that holds nodes and clients.
          gateway: ${SHOAL_NET:-172.30.77}.1
          ip_range: ${SHOAL_NET:-172.30.77}.192/26

volumes:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
  node-6:
