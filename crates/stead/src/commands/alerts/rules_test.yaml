# For `promtool test rules`. In each test all is well for half an hour, and then the fault begins. The clock starts at 0,
# so earlier times are negative.
rule_files: [rules.yaml]
tests:
- interval: 1m
  input_series:
  - {series: 'stead_server_has_quorum', values: 1+0x29 stale}
  alert_rule_test:
  - {alertname: SteadAbsent, eval_time: 34m}
  - alertname: SteadAbsent
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations: {summary: "No server of Stead is scraped."}
- interval: 1m
  input_series:
  - {series: 'stead_server_has_quorum{instance="a"}', values: 1+0x29 0+0x29}
  alert_rule_test:
  - {alertname: SteadNoQuorum, eval_time: 31m}
  - alertname: SteadNoQuorum
    eval_time: 32m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a}
      exp_annotations: {summary: "a has no quorum. Start the other servers, or run `stead recover`."}
- interval: 1m
  input_series:
  - {series: 'stead_store_trouble{instance="a"}', values: 1+0x29 1+0x29}
  - {series: 'stead_server_has_quorum{instance="a"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadCannotWrite, eval_time: 31m}
  - alertname: SteadCannotWrite
    eval_time: 32m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a}
      exp_annotations: {summary: "a takes no writes. See `stead status` there."}
- interval: 1m
  input_series:
  - {series: 'stead_store_full{instance="a"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadStoreFull, eval_time: 34m}
  - alertname: SteadStoreFull
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a}
      exp_annotations: {summary: "a has no memory left for objects."}
- interval: 1m
  input_series:
  - {series: 'stead_server_up{instance="a", server="c"}', values: 1+0x29 0+0x29}
  - {series: 'stead_server_up{instance="b", server="c"}', values: 0+0x29 0+0x29}
  alert_rule_test:
  - {alertname: SteadServerDown, eval_time: 34m}
  - alertname: SteadServerDown
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: critical, server: c}
      exp_annotations: {summary: "Server c is down or cut off."}
- interval: 1m
  input_series:
  - {series: 'stead_etcd_members{state="voting"}', values: 4+0x29 3+0x29}
  - {series: 'stead_etcd_members{state="unreachable"}', values: 1+0x29 2+0x29}
  alert_rule_test:
  - {alertname: SteadNoSpareServer, eval_time: 44m}
  - alertname: SteadNoSpareServer
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations: {summary: "The loss of one more server would end the quorum."}
- interval: 1m
  input_series:
  - {series: 'stead_etcd_size_bytes{instance="a"}', values: 6000000000+0x29 7000000000+0x29}
  alert_rule_test:
  - {alertname: SteadEtcdNearlyFull, eval_time: 44m}
  - alertname: SteadEtcdNearlyFull
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations: {summary: "etcd on a has used three quarters of its 8 GiB."}
- interval: 1m
  input_series:
  - {series: 'stead_etcd_snapshot_timestamp_seconds{instance="a"}', values: -21600+0x29 -46800+0x29}
  alert_rule_test:
  - {alertname: SteadEtcdSnapshotOld, eval_time: 44m}
  - alertname: SteadEtcdSnapshotOld
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations: {summary: "a has missed two snapshots of etcd."}
- interval: 1m
  input_series:
  - {series: 'stead_machine_notes{instance="a", topic="recovery"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadNote, eval_time: 44m}
  - alertname: SteadNote
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a, topic: recovery}
      exp_annotations: {summary: "`stead status` on a has a note about recovery."}
- interval: 1m
  input_series:
  - {series: 'stead_address_held{address="192.0.2.1", node="a"}', values: 1+0x29 0+0x29}
  alert_rule_test:
  - {alertname: SteadAddressNotServed, eval_time: 31m}
  - alertname: SteadAddressNotServed
    eval_time: 32m
    exp_alerts:
    - exp_labels: {severity: critical, address: 192.0.2.1}
      exp_annotations: {summary: "No machine has the address 192.0.2.1."}
- interval: 1m
  input_series:
  - {series: 'stead_address_conflict{address="192.0.2.1"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadAddressConflict, eval_time: 31m}
  - alertname: SteadAddressConflict
    eval_time: 32m
    exp_alerts:
    - exp_labels: {severity: critical, address: 192.0.2.1}
      exp_annotations: {summary: "Another host uses the address 192.0.2.1."}
- interval: 1m
  input_series:
  - {series: 'stead_certificate_expiration_timestamp_seconds{instance="a", certificate="ca"}', values: 1296000+0x29 1123200+0x29}
  alert_rule_test:
  - {alertname: SteadCertificateExpires, eval_time: 44m}
  - alertname: SteadCertificateExpires
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a, certificate: ca}
      exp_annotations: {summary: "a has not renewed its certificate ca."}
- interval: 1m
  input_series:
  - {series: 'stead_tls_secret_expiration_timestamp_seconds{namespace="shop", secret="tls"}', values: 691200+0x29 518400+0x29}
  alert_rule_test:
  - {alertname: SteadTlsSecretExpires, eval_time: 44m}
  - alertname: SteadTlsSecretExpires
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, secret: tls}
      exp_annotations: {summary: "The certificate in shop/tls has less than a week left."}
- interval: 1m
  input_series:
  - {series: 'stead_volume_move_failing{namespace="shop", claim="db"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadMoveFailing, eval_time: 44m}
  - alertname: SteadMoveFailing
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, claim: db}
      exp_annotations: {summary: "The move of claim shop/db keeps failing."}
- interval: 1m
  input_series:
  - {series: 'stead_volume_moves{phase="Failed"}', values: 0+0x29 1+0x29}
  - {series: 'stead_volume_moves{phase="Moved"}', values: 1+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadMoveFailed, eval_time: 34m}
  - alertname: SteadMoveFailed
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations: {summary: "A move has failed. See `kubectl get volumemoves`."}
- interval: 1m
  input_series:
  - {series: 'stead_volume_replicas_in_sync{namespace="shop", claim="db"}', values: 1+0x29 0+0x29}
  alert_rule_test:
  - {alertname: SteadReplicaBehind, eval_time: 44m}
  - alertname: SteadReplicaBehind
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, claim: db}
      exp_annotations: {summary: "Claim shop/db has only one current replica."}
- interval: 1m
  input_series:
  - {series: 'stead_backup_failing{namespace="shop", schedule="nightly"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadBackupFailing, eval_time: 44m}
  - alertname: SteadBackupFailing
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, schedule: nightly}
      exp_annotations: {summary: "The newest backup of shop/nightly has failed."}
- interval: 1m
  input_series:
  - {series: 'stead_backup_last_success_timestamp_seconds{namespace="shop", schedule="nightly"}', values: -604800+0x29 -691200+0x29}
  alert_rule_test:
  - {alertname: SteadBackupOld, eval_time: 44m}
  - alertname: SteadBackupOld
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, schedule: nightly}
      exp_annotations: {summary: "The last backup of shop/nightly is older than eight days."}
- interval: 1m
  input_series:
  - {series: 'stead_backup_drill_failing{namespace="shop", schedule="nightly"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadDrillFailing, eval_time: 44m}
  - alertname: SteadDrillFailing
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, schedule: nightly}
      exp_annotations: {summary: "The last drill of shop/nightly has failed."}
- interval: 1m
  input_series:
  - {series: 'stead_backup_last_proven_restore_timestamp_seconds{namespace="shop", schedule="nightly"}', values: -2678400+0x29 -2764800+0x29}
  alert_rule_test:
  - {alertname: SteadDrillOld, eval_time: 44m}
  - alertname: SteadDrillOld
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, schedule: nightly}
      exp_annotations: {summary: "No drill of shop/nightly has passed for 32 days."}
- interval: 1m
  input_series:
  - {series: 'stead_node_condition{node="b", condition="Ready"}', values: 1+0x29 0+0x29}
  - {series: 'stead_node_condition{node="c", condition="DiskPressure"}', values: 0+0x29 0+0x29}
  alert_rule_test:
  - {alertname: SteadNodeNotReady, eval_time: 34m}
  - alertname: SteadNodeNotReady
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: critical, node: b}
      exp_annotations: {summary: "Node b is not ready."}
- interval: 1m
  input_series:
  - {series: 'stead_node_condition{node="b", condition="Ready"}', values: 1+0x29 1+0x29}
  - {series: 'stead_node_condition{node="b", condition="DiskPressure"}', values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadNodeUnderPressure, eval_time: 34m}
  - alertname: SteadNodeUnderPressure
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: critical, node: b, condition: DiskPressure}
      exp_annotations: {summary: "Node b has DiskPressure."}
- interval: 1m
  input_series:
  - {series: 'stead_disk_available_bytes{instance="a", disk="data"}', values: 16+0x29 14+0x29}
  - {series: 'stead_disk_size_bytes{instance="a", disk="data"}', values: 100+0x29 100+0x29}
  alert_rule_test:
  - {alertname: SteadDiskNearlyFull, eval_time: 44m}
  - alertname: SteadDiskNearlyFull
    eval_time: 45m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a, disk: data}
      exp_annotations: {summary: "The disk for data on a has less than 15 % left."}
- interval: 1m
  input_series:
  - {series: stead_volume_copies_in_doubt, values: 0+0x29 1+0x29}
  alert_rule_test:
  - {alertname: SteadVolumeCopyInDoubt, eval_time: 34m}
  - alertname: SteadVolumeCopyInDoubt
    eval_time: 35m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations: {summary: "A volume may have newer data than its claim uses. `stead status` says what to do."}
