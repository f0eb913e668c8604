# A backup every day, tested by a restore, for the cluster of docker-compose.yml:
#   docker compose -f docker-compose.yml -f deploy/backup.yml up
# docs/backups.md explains which backups are kept, and how to copy them to an object store.

services:
  backup:
    image: shoal:${SHOAL_TAG:-latest}
    pull_policy: never
    entrypoint: [ctl, cluster, backup]
    command: [/data/backups, --every, 1d, --keep-last, "3", --keep-daily, "7", --keep-weekly, "4", --test-restore]
    environment:
      SHOAL_ADDR: node-1:${SHOAL_NODE_1_PORT:-7000},node-2:${SHOAL_NODE_2_PORT:-7001},node-3:${SHOAL_NODE_3_PORT:-7002}
      SHOAL_PASSWORD: ${SHOAL_PASSWORD:-}
    # The object store's commands and credentials. The path is relative to docker-compose.yml.
    env_file: [{path: "${SHOAL_BACKUP_ENV:-backup.env}", required: false}]
    # Reaps the nodes of restore tests.
    init: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/tmp]
    volumes: ["backups:/data"]
    networks: [shoal]
    restart: unless-stopped
    # The image's check is for a node, and `up --wait` of Compose 2 fails on a disabled one.
    healthcheck: {test: [CMD, "true"]}
    depends_on:
      create: {condition: service_completed_successfully}

volumes:
  backups:
