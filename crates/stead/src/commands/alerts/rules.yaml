# Alert rules for the /metrics of all servers of a Stead cluster.
groups:
- name: stead
  rules:
  - alert: SteadAbsent
    expr: absent(stead_server_has_quorum)
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "No server of Stead is scraped."
  - alert: SteadNoQuorum
    expr: stead_server_has_quorum == 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} has no quorum. Start the other servers, or run `stead recover`."
  - alert: SteadCannotWrite
    expr: stead_store_trouble == 1 unless stead_server_has_quorum == 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} takes no writes. See `stead status` there."
  - alert: SteadStoreFull
    expr: stead_store_full == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} has no memory left for objects."
  - alert: SteadServerDown
    expr: max without (instance) (stead_server_up) == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "Server {{ $labels.server }} is down or cut off."
  - alert: SteadNoSpareServer
    expr: max without (instance) (stead_etcd_members{state="voting"} - ignoring (state) stead_etcd_members{state="unreachable"}) < 3
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The loss of one more server would end the quorum."
  - alert: SteadEtcdNearlyFull
    expr: stead_etcd_size_bytes > 6 * 2^30
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "etcd on {{ $labels.instance }} has used three quarters of its 8 GiB."
  - alert: SteadEtcdSnapshotOld
    expr: time() - stead_etcd_snapshot_timestamp_seconds > 13 * 3600
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} has missed two snapshots of etcd."
  - alert: SteadNote
    expr: stead_machine_notes > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "`stead status` on {{ $labels.instance }} has a note about {{ $labels.topic }}."
  - alert: SteadAddressNotServed
    expr: max without (instance, node) (stead_address_held) == 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "No machine has the address {{ $labels.address }}."
  - alert: SteadAddressConflict
    expr: max without (instance) (stead_address_conflict) == 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "Another host uses the address {{ $labels.address }}."
  - alert: SteadCertificateExpires
    expr: stead_certificate_expiration_timestamp_seconds - time() < 14 * 86400
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} has not renewed its certificate {{ $labels.certificate }}."
  - alert: SteadTlsSecretExpires
    expr: max without (instance) (stead_tls_secret_expiration_timestamp_seconds) - time() < 7 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The certificate in {{ $labels.namespace }}/{{ $labels.secret }} has less than a week left."
  - alert: SteadMoveFailing
    expr: max without (instance, move) (stead_volume_move_failing) == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The move of claim {{ $labels.namespace }}/{{ $labels.claim }} keeps failing."
  - alert: SteadMoveFailed
    expr: max without (instance, phase) (stead_volume_moves{phase="Failed"}) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "A move has failed. See `kubectl get volumemoves`."
  - alert: SteadVolumeCopyInDoubt
    expr: max without (instance) (stead_volume_copies_in_doubt) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "A volume may have newer data than its claim uses. `stead status` says what to do."
  - alert: SteadReplicaBehind
    expr: max without (instance) (stead_volume_replicas_in_sync) == 0
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: "Claim {{ $labels.namespace }}/{{ $labels.claim }} has only one current replica."
  - alert: SteadBackupFailing
    expr: max without (instance) (stead_backup_failing) == 1
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: "The newest backup of {{ $labels.namespace }}/{{ $labels.schedule }} has failed."
  - alert: SteadBackupOld
    expr: time() - max without (instance) (stead_backup_last_success_timestamp_seconds != 0) > 8 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The last backup of {{ $labels.namespace }}/{{ $labels.schedule }} is older than eight days."
  - alert: SteadDrillFailing
    expr: max without (instance) (stead_backup_drill_failing) == 1
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: "The last drill of {{ $labels.namespace }}/{{ $labels.schedule }} has failed."
  - alert: SteadDrillOld
    expr: time() - max without (instance) (stead_backup_last_proven_restore_timestamp_seconds != 0) > 32 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "No drill of {{ $labels.namespace }}/{{ $labels.schedule }} has passed for 32 days."
  - alert: SteadNodeNotReady
    expr: max without (instance, condition) (stead_node_condition{condition="Ready"}) == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "Node {{ $labels.node }} is not ready."
  - alert: SteadNodeUnderPressure
    expr: max without (instance) (stead_node_condition{condition!="Ready"}) == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "Node {{ $labels.node }} has {{ $labels.condition }}."
  - alert: SteadDiskNearlyFull
    expr: stead_disk_available_bytes / stead_disk_size_bytes < 0.15
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The disk for {{ $labels.disk }} on {{ $labels.instance }} has less than 15 % left."
