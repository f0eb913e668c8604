# Alerts for the metrics of Shoal's nodes. docs/runbook.md explains what each one means and what to do.
groups:
  - name: shoal
    rules:
      - alert: ShoalNodeDown
        expr: up{job="shoal"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not answer", runbook: "docs/runbook.md#shoalnodedown"}
      - alert: ShoalClusterDown
        # A spare knows of no slots. If no node does, ShoalSlotsUnavailable fires.
        expr: redis_cluster_state == 0 unless redis_cluster_slots_assigned == 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} refuses commands: the cluster is down", runbook: "docs/runbook.md#shoalclusterdown"}
      - alert: ShoalSlotsUnavailable
        expr: max(redis_cluster_slots_ok) < 16384
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "only {{ $value }} of 16384 slots are served", runbook: "docs/runbook.md#shoalslotsunavailable"}
      - alert: ShoalWritesFail
        expr: redis_aof_enabled == 1 and redis_aof_last_write_status == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot write its append-only file", runbook: "docs/runbook.md#shoalwritesfail"}
      - alert: ShoalSaveFailed
        expr: redis_rdb_last_bgsave_status == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "the last snapshot of {{ $labels.instance }} failed", runbook: "docs/runbook.md#shoalsavefailed"}
      - alert: ShoalReplicaNotLinked
        expr: redis_master_link_up == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has no link to its primary", runbook: "docs/runbook.md#shoalreplicanotlinked"}
      - alert: ShoalReplicaBehind
        expr: redis_connected_slave_lag_seconds{slave_port!="0"} > 10
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "a replica of {{ $labels.instance }} is {{ $value }} s behind", runbook: "docs/runbook.md#shoalreplicabehind"}
      - alert: ShoalNoReplica
        # A link with port 0 belongs to ctl's archiver, which cannot take over. A spare or a witness needs no replica.
        expr: redis_connected_slaves and on (instance) redis_instance_info{role="master"} unless on (instance) redis_connected_slave_offset_bytes{slave_port!="0"} unless on (instance) redis_cluster_my_slots == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has no replica", runbook: "docs/runbook.md#shoalnoreplica"}
      - alert: ShoalFullSynchronisations
        expr: increase(redis_replica_resyncs_full[30m]) > 3
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "replicas of {{ $labels.instance }} keep needing full syncs", runbook: "docs/runbook.md#shoalfullsynchronisations"}
      - alert: ShoalStreamErrors
        expr: increase(redis_unexpected_error_replies[15m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} could not apply commands from its primary", runbook: "docs/runbook.md#shoalstreamerrors"}
      - alert: ShoalInternalErrors
        expr: increase(redis_internal_errors_total[15m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} closed clients after internal errors", runbook: "docs/runbook.md#shoalinternalerrors"}
      - alert: ShoalMemoryNearlyFull
        expr: redis_memory_max_bytes > 0 and redis_memory_used_bytes / redis_memory_max_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} uses more than 90 % of maxmemory", runbook: "docs/runbook.md#shoalmemorynearlyfull"}
      - alert: ShoalCachePushedOut
        # A queue may be a single key, so its growth shows only in what is left of the cache.
        expr: redis_unprotected_keys < max_over_time(redis_unprotected_keys[1d]) / 2 and redis_protected_keys > 0 and redis_memory_used_bytes > 0.9 * (redis_memory_max_bytes > 0)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "protected databases are pushing the cache out of {{ $labels.instance }}", runbook: "docs/runbook.md#shoalcachepushedout"}
      - alert: ShoalBackupTooOld
        expr: time() - max(redis_last_backup_timestamp_seconds) > (max(redis_last_backup_max_age_seconds) > 0)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the last good backup is {{ $value | humanizeDuration }} old", runbook: "docs/runbook.md#shoalbackuptooold"}
      - alert: ShoalArchiveBehind
        expr: min(redis_archive_lag_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "the archive of changes is {{ $value | humanizeDuration }} behind", runbook: "docs/runbook.md#shoalarchivebehind"}
      - alert: ShoalCertificateExpires
        expr: redis_tls_cert_expires_in_seconds < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the {{ $labels.cert }} certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left", runbook: "docs/runbook.md#shoalcertificateexpires"}
      - alert: ShoalConnectionsRejected
        expr: increase(redis_rejected_connections_total[5m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} rejects clients: maxclients is reached", runbook: "docs/runbook.md#shoalconnectionsrejected"}
      - alert: ShoalSlowCommands
        expr: increase(redis_slowlog_last_id[10m]) > 100
        for: 0m
        labels: {severity: info}
        annotations: {summary: "{{ $labels.instance }} logged {{ $value }} slow commands in ten minutes", runbook: "docs/runbook.md#shoalslowcommands"}
