# A backup every day, tested by a restore, for the cluster of docker-compose.yml:
#   docker compose -f docker-compose.yml -f deploy/backup.yml up
# docs/backups.md explains which backups are kept, and how to copy them to an object store.

services:
  backup:
    image: shoal:${SHOAL_TAG:-latest}
    entrypoint: [ctl, cluster, backup]
    command: [/data/backups, --every, 1d, --keep-last, "3", --keep-daily, "7", --keep-weekly, "4", --test-restore]
    environment:
      SHOAL_ADDR: node-1:7000,node-2:7001,node-3:7002
      SHOAL_PASSWORD: ${SHOAL_PASSWORD:-}
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/tmp]
    volumes: ["backups:/data"]
    networks: [shoal]
    restart: unless-stopped
    healthcheck: {disable: true}
    depends_on:
      create: {condition: service_completed_successfully}

volumes:
  backups:
