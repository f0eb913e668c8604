# Makes the service of backup.yml archive every change too, for restores to a point in time (docs/point-in-time.md):
#   docker compose -f docker-compose.yml -f deploy/backup.yml -f deploy/archive.yml up

services:
  backup:
    entrypoint: [ctl, cluster, archive, --keep-changes, 2d]
    # Time for the last upload.
    stop_grace_period: 30s
