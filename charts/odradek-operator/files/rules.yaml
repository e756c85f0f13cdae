# SPDX-License-Identifier: Apache-2.0
# The alerts, as a rule file of Prometheus. docs/guides/alerts.md explains them; tests/monitoring/tests/rules.yaml tests them.
# They wait longer than the restart of a broker takes, so that a rollout raises none.
# Series with Kafka's names are selected by the label odradek_cluster, since Apache Kafka may be in the same Prometheus.
groups:
- name: odradek-brokers
  rules:
  - alert: OdradekPartitionsOffline
    expr: |
      sum by (namespace, odradek_cluster) (
        kafka_controller_kafkacontroller_offlinepartitionscount{odradek_cluster!=""}
      ) > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has {{ $value }} partitions without a leader."
      runbook_url: docs/guides/alerts.md#odradekpartitionsoffline
  - alert: OdradekPartitionsUnderMinInSync
    expr: |
      sum by (namespace, odradek_cluster) (
        kafka_server_replicamanager_underminisrpartitioncount{odradek_cluster!=""}
      ) > 0
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has {{ $value }} partitions that refuse writes with acks=all."
      runbook_url: docs/guides/alerts.md#odradekpartitionsundermininsync
  # A broker that does not answer counts as 0. Otherwise a cluster whose brokers are all down would raise no alert.
  - alert: OdradekNoController
    expr: |
      sum by (namespace, odradek_cluster) (
        kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster!=""} or 0 * up{odradek_cluster!=""}
      ) != 1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has {{ $value }} active controllers instead of one."
      runbook_url: docs/guides/alerts.md#odradeknocontroller
  # After a loss of power the election can come before the first scrape of a new process, where increase() misses it.
  - alert: OdradekRecordsMayBeLost
    expr: |
      sum by (namespace, odradek_cluster) (
        increase(kafka_controller_controllerstats_uncleanleaderelections_total{odradek_cluster!=""}[10m]) > 0
        or
        kafka_controller_controllerstats_uncleanleaderelections_total{odradek_cluster!=""}
        and time() - process_start_time_seconds < 600
      ) > 0
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has elected leaders that may lack acknowledged records."
      runbook_url: docs/guides/alerts.md#odradekrecordsmaybelost
  - alert: OdradekReplicaOffline
    expr: kafka_server_replicamanager_offlinereplicacount{odradek_cluster!=""} > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Broker {{ $labels.instance }} has {{ $value }} offline replicas."
      runbook_url: docs/guides/alerts.md#odradekreplicaoffline
  # A repair can begin and end between two scrapes, or before the first scrape of a new process, where increase() misses it.
  - alert: OdradekReplicaDamaged
    expr: |
      sum by (namespace, odradek_cluster, instance) (
        odradek_damaged_replicas > 0
        or
        increase(odradek_replica_repairs_total[1h]) > 0
        or
        odradek_replica_repairs_total and time() - process_start_time_seconds < 3600
      ) > 0
    labels:
      severity: warning
    annotations:
      summary: "Broker {{ $labels.instance }} has a damaged replica, or has repaired one in the last hour."
      runbook_url: docs/guides/alerts.md#odradekreplicadamaged
  # The range keeps the alert through a restart of the broker, and through attempts that fail again.
  - alert: OdradekDamageNotRepaired
    expr: |
      sum by (namespace, odradek_cluster, instance) (
        max_over_time(odradek_damaged_replicas{state=~"waiting|no-intact-copy"}[3m])
      ) > 0
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: "Broker {{ $labels.instance }} has damaged replicas that it cannot repair."
      runbook_url: docs/guides/alerts.md#odradekdamagenotrepaired
  - alert: OdradekTaskStalled
    expr: odradek_stalled_tasks > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "On broker {{ $labels.instance }}, the {{ $labels.task }} of {{ $value }} replicas makes no progress."
      runbook_url: docs/guides/alerts.md#odradektaskstalled
  - alert: OdradekTruncationRefused
    expr: odradek_replicas_refusing_truncation > 0
    labels:
      severity: critical
    annotations:
      summary: "Broker {{ $labels.instance }} has {{ $value }} replicas with committed records that their leaders lack."
      runbook_url: docs/guides/alerts.md#odradektruncationrefused
  - alert: OdradekDirectoriesSetAside
    expr: odradek_set_aside_bytes and odradek_set_aside_directories > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Broker {{ $labels.instance }} has set aside directories with {{ $value | humanize1024 }}B."
      runbook_url: docs/guides/alerts.md#odradekdirectoriessetaside
  - alert: OdradekBrokerFenced
    expr: |
      sum by (namespace, odradek_cluster) (
        kafka_controller_kafkacontroller_fencedbrokercount{odradek_cluster!=""}
      ) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has {{ $value }} fenced brokers."
      runbook_url: docs/guides/alerts.md#odradekbrokerfenced
  - alert: OdradekUnderReplicated
    expr: |
      sum by (namespace, odradek_cluster) (
        kafka_server_replicamanager_underreplicatedpartitions{odradek_cluster!=""}
      ) > 0
    for: 20m
    labels:
      severity: warning
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has {{ $value }} partitions with replicas that are not in sync."
      runbook_url: docs/guides/alerts.md#odradekunderreplicated
  # The forecast counts only for a volume that is half full: a new one grows until retention begins to delete.
  - alert: OdradekVolumeFull
    expr: |
      odradek_volume_available_bytes / odradek_volume_size_bytes < 0.1
      or
      odradek_volume_available_inodes / odradek_volume_inodes < 0.1
      or
      odradek_volume_available_bytes / odradek_volume_size_bytes < 0.5
      and predict_linear(odradek_volume_available_bytes[6h], 86400) < 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "The volume of broker {{ $labels.instance }} has {{ $value | humanizePercentage }} left, and is or will soon be full."
      runbook_url: docs/guides/alerts.md#odradekvolumefull
  # Without the broker's labels, so that the alert continues when the group gets another coordinator. The range of
  # 2m covers the 15 to 45 s without a series, and the two scrapes that deriv() needs of the new one.
  - alert: OdradekGroupFallsBehind
    expr: |
      max by (namespace, odradek_cluster, consumergroup, topic) (
        max_over_time(odradek_consumergroup_lag_seconds[2m]) > 300
        and deriv(odradek_consumergroup_lag_seconds[10m]) > 0
      )
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Group {{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind in topic {{ $labels.topic }}, and the lag grows."
      runbook_url: docs/guides/alerts.md#odradekgroupfallsbehind
  # A group GROUP.redrive is only the position of `odradek group redrive` in a dead letter topic.
  - alert: OdradekOldJobs
    expr: |
      max by (namespace, odradek_cluster, group, topic) (
        max_over_time(odradek_share_oldest_due_age_seconds{group!~".+[.]redrive"}[2m])
      ) > 900
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Queue {{ $labels.group }} has an unfinished job in topic {{ $labels.topic }} that is {{ $value | humanizeDuration }} old."
      runbook_url: docs/guides/alerts.md#odradekoldjobs
  # The count is stored, and moves between brokers with its coordinator. So it is compared with the earlier values of all brokers,
  # which also finds jobs that retention removes right after an outage.
  - alert: OdradekJobsRemoved
    expr: |
      sum by (namespace, odradek_cluster, group, topic) (
        max by (namespace, odradek_cluster, group, topic, partition) (
          max_over_time(odradek_share_removed_records{group!~".+[.]redrive"}[10m])
        ) > 0
        unless
        max by (namespace, odradek_cluster, group, topic, partition) (max_over_time(odradek_share_removed_records[10m]))
        <= max by (namespace, odradek_cluster, group, topic, partition) (max_over_time(odradek_share_removed_records[1h] offset 1h))
      )
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Retention or a trim has removed unfinished jobs of queue {{ $labels.group }} from topic {{ $labels.topic }}."
      runbook_url: docs/guides/alerts.md#odradekjobsremoved
  # A busy queue can have pending letters at every scrape, so writes must fail too.
  - alert: OdradekDeadLettersNotWritten
    expr: |
      max by (namespace, odradek_cluster, group, topic) (max_over_time(odradek_share_pending_dead_letters[2m])) > 0
      and on (namespace, odradek_cluster) rate(odradek_share_dead_letter_failures_total[5m]) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Queue {{ $labels.group }} cannot write the dead letters of topic {{ $labels.topic }}."
      runbook_url: docs/guides/alerts.md#odradekdeadlettersnotwritten
  # A collector may reject the points of one account, so the alert needs all exports of a broker to fail.
  - alert: OdradekClientMetricsNotForwarded
    expr: |
      count by (namespace, odradek_cluster) (
        rate(odradek_client_metrics_dropped_points_total{reason="export_failed"}[10m]) > 0
        and ignoring (reason) rate(odradek_client_metrics_forwarded_points_total[10m]) == 0
      )
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Brokers of cluster {{ $labels.odradek_cluster }} cannot forward the metrics of clients."
      runbook_url: docs/guides/alerts.md#odradekclientmetricsnotforwarded
  - alert: OdradekSlowProduce
    expr: |
      histogram_quantile(
        0.99, sum by (namespace, odradek_cluster, le) (rate(odradek_request_seconds_bucket{request="Produce"}[5m]))
      ) > 1
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "One in a hundred Produce requests to cluster {{ $labels.odradek_cluster }} takes longer than a second."
      runbook_url: docs/guides/alerts.md#odradekslowproduce
  - alert: OdradekLateTransactions
    expr: |
      sum by (namespace, odradek_cluster) (
        kafka_server_replicamanager_partitionswithlatetransactionscount{odradek_cluster!=""}
      ) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has {{ $value }} partitions with a transaction that does not end."
      runbook_url: docs/guides/alerts.md#odradeklatetransactions
  - alert: OdradekRequestMemory
    expr: odradek_request_budget_used_bytes > 0.9 * odradek_request_budget_bytes
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Broker {{ $labels.instance }} has no memory for more requests, and slows down its clients."
      runbook_url: docs/guides/alerts.md#odradekrequestmemory
  - alert: OdradekCompactionFails
    expr: kafka_log_logcleanermanager_uncleanable_partitions_count{odradek_cluster!=""} > 0
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: "Broker {{ $labels.instance }} cannot compact {{ $value }} logs."
      runbook_url: docs/guides/alerts.md#odradekcompactionfails
  - alert: OdradekCertificateExpires
    expr: |
      odradek_certificate_expiry_timestamp_seconds - time() < 1209600
      or
      max by (namespace, cluster, certificate) (odradek_operator_certificate_expiry_timestamp_seconds) - time() < 1209600
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: "The certificate {{ or $labels.certificate $labels.listener }} of {{ or $labels.instance $labels.cluster }} expires within 14 days."
      runbook_url: docs/guides/alerts.md#odradekcertificateexpires
  - alert: OdradekAuditLogIncomplete
    expr: odradek_audit_output_blocked == 1 or increase(odradek_audit_lost_events_total[15m]) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Broker {{ $labels.instance }} cannot write all events of its audit log."
      runbook_url: docs/guides/alerts.md#odradekauditlogincomplete
  - alert: OdradekLeaseLost
    expr: odradek_lease_lost == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Broker {{ $labels.instance }} finds the controller Lease missing, replaced or rolled back."
      runbook_url: docs/guides/alerts.md#odradekleaselost
# Without the labels of a broker, since all brokers share one bucket, and leaders and the controller move between them.
- name: odradek-tiered-storage
  rules:
  - alert: OdradekObjectStoreDown
    expr: count by (namespace, odradek_cluster) (odradek_tiered_store_up == 0)
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: "Brokers of cluster {{ $labels.odradek_cluster }} cannot use the object store."
      runbook_url: docs/guides/alerts.md#odradekobjectstoredown
  # A busy broker has a due upload at most scrapes, and a topic may delay its uploads on purpose. So both conditions must hold.
  - alert: OdradekUploadsLate
    expr: |
      max by (namespace, odradek_cluster) (
        odradek_tiered_pending_age_seconds > 1800
        and on (namespace, odradek_cluster, instance) odradek_tiered_overdue_partitions > 0
      )
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has records that have waited more than 30 minutes for their upload."
      runbook_url: docs/guides/alerts.md#odradekuploadslate
  - alert: OdradekBucketConflict
    expr: max by (namespace, odradek_cluster) (odradek_tiered_bucket_conflict) > 0
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has stopped its uploads, because the bucket may be newer than its metadata."
      runbook_url: docs/guides/alerts.md#odradekbucketconflict
  - alert: OdradekTieredPartitionsBlocked
    expr: sum by (namespace, odradek_cluster) (odradek_tiered_blocked_partitions) > 0
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has tiered partitions whose leader lacks records or waits for the bucket."
      runbook_url: docs/guides/alerts.md#odradektieredpartitionsblocked
  # This counter and the next can rise before the first scrape of a new process, where increase() misses it.
  - alert: OdradekTieredRecordsLost
    expr: |
      sum by (namespace, odradek_cluster) (
        increase(odradek_tiered_gaps_total[1h]) > 0
        or
        odradek_tiered_gaps_total and time() - process_start_time_seconds < 3600
      ) > 0
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has left a gap in a tiered partition, because no available replica had the records."
      runbook_url: docs/guides/alerts.md#odradektieredrecordslost
  - alert: OdradekObjectUnreadable
    expr: |
      sum by (namespace, odradek_cluster) (
        increase(odradek_tiered_unreadable_objects_total[1h]) > 0
        or
        odradek_tiered_unreadable_objects_total and time() - process_start_time_seconds < 3600
      ) > 0
    labels:
      severity: critical
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has found a missing, damaged or refused object in its bucket."
      runbook_url: docs/guides/alerts.md#odradekobjectunreadable
  - alert: OdradekMetadataSnapshotOld
    expr: max by (namespace, odradek_cluster) (odradek_tiered_snapshot_age_seconds) > 1800
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} has uploaded no snapshot of its metadata for 30 minutes."
      runbook_url: docs/guides/alerts.md#odradekmetadatasnapshotold
  # A failure lasts until the next round, an hour later. So this needs two failures in a row.
  - alert: OdradekBucketDeletionFails
    expr: max by (namespace, odradek_cluster) (odradek_tiered_deletion_failed) > 0
    for: 75m
    labels:
      severity: warning
    annotations:
      summary: "Cluster {{ $labels.odradek_cluster }} cannot delete expired objects from its bucket."
      runbook_url: docs/guides/alerts.md#odradekbucketdeletionfails
  - alert: OdradekBackupBehind
    expr: |
      max by (namespace, odradek_cluster) (
        odradek_backup_recovery_point_age_seconds > 3 * odradek_backup_interval_seconds
      )
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "The backup of cluster {{ $labels.odradek_cluster }} is more than three intervals behind."
      runbook_url: docs/guides/alerts.md#odradekbackupbehind
  - alert: OdradekObjectsKept
    expr: max by (namespace, odradek_cluster) (odradek_tiered_kept_objects) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "The bucket of cluster {{ $labels.odradek_cluster }} contains unused objects that may be the only copy of their records."
      runbook_url: docs/guides/alerts.md#odradekobjectskept
# Without the labels of the controller's pod, and with a range, so that an alert continues when another broker becomes the controller.
- name: odradek-mirrors
  rules:
  # This begins with a series that each mirror has, so it also finds a mirror that has never had a sync point. A mirror whose topics
  # have all been made writable is left out, because its source may have been shut down.
  - alert: OdradekMirrorBehind
    expr: |
      max by (namespace, odradek_cluster, mirror) (max_over_time(odradek_mirror_paused[2m])) == 0
      unless min by (namespace, odradek_cluster, mirror) (odradek_mirror_sync_point_age_seconds) < 300
      unless (
        max by (namespace, odradek_cluster, mirror) (odradek_mirror_topics{state=~"Promoted|FailedOver"}) > 0
        unless max by (namespace, odradek_cluster, mirror) (odradek_mirror_topics{state=~"Checking|Copying|Mirroring|Promoting"}) > 0
      )
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "Mirror {{ $labels.mirror }} of cluster {{ $labels.odradek_cluster }} has no sync point, or an old one."
      runbook_url: docs/guides/alerts.md#odradekmirrorbehind
  - alert: OdradekMirrorFailed
    expr: |
      max by (namespace, odradek_cluster, mirror) (
        max_over_time(odradek_mirror_problems{reason=~"SourceChanged|Diverged|MissingMarker|InvalidRecords"}[2m])
      ) > 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: "Mirror {{ $labels.mirror }} of cluster {{ $labels.odradek_cluster }} has stopped copying some partitions permanently."
      runbook_url: docs/guides/alerts.md#odradekmirrorfailed
  # The sync point goes on without these topics and groups, so its age does not show them.
  - alert: OdradekMirrorIncomplete
    expr: |
      max by (namespace, odradek_cluster, mirror) (
        max_over_time(odradek_mirror_problems{reason=~"NotListed|NotAuthorized|GroupsNotCopied"}[2m])
      ) > 0
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: "Mirror {{ $labels.mirror }} of cluster {{ $labels.odradek_cluster }} cannot copy some topics or groups."
      runbook_url: docs/guides/alerts.md#odradekmirrorincomplete
  - alert: OdradekMirrorSourceWritten
    expr: |
      max by (namespace, odradek_cluster, mirror) (
        max_over_time(odradek_mirror_problems{reason="SourceWrittenAfterPromotion"}[2m])
      ) > 0
    labels:
      severity: critical
    annotations:
      summary: "Mirror {{ $labels.mirror }} of cluster {{ $labels.odradek_cluster }} has found records that its source accepted after the promotion."
      runbook_url: docs/guides/alerts.md#odradekmirrorsourcewritten
  - alert: OdradekMirrorMayMissDeletions
    expr: |
      max by (namespace, odradek_cluster, mirror) (
        max_over_time(odradek_mirror_problems{reason="MayMissDeletions"}[2m])
      ) > 0
    labels:
      severity: warning
    annotations:
      summary: "Mirror {{ $labels.mirror }} of cluster {{ $labels.odradek_cluster }} may have missed tombstones of a compacted topic."
      runbook_url: docs/guides/alerts.md#odradekmirrormaymissdeletions
# Without the labels of the operator's pod, so that an alert continues when another pod becomes the leader.
- name: odradek-operator
  rules:
  - alert: OdradekResourceStalled
    expr: max by (kind, namespace, name) (odradek_operator_condition{type="Stalled",status="True"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "{{ $labels.kind }} {{ $labels.name }} in namespace {{ $labels.namespace }} waits for a correction."
      runbook_url: docs/guides/alerts.md#odradekresourcestalled
  # Over two minutes, since a task can run for a moment after each restart.
  - alert: OdradekConnectorFailed
    expr: max by (namespace, name) (max_over_time(odradek_operator_connector_failures[2m])) > 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: "Connector {{ $labels.name }} in namespace {{ $labels.namespace }}, or one of its tasks, keeps failing."
      runbook_url: docs/guides/alerts.md#odradekconnectorfailed
  - alert: OdradekConnectNotReady
    expr: max by (kind, namespace, name) (odradek_operator_condition{kind=~"Connect|Connector",type="Reconciling",status="True"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "{{ $labels.kind }} {{ $labels.name }} in namespace {{ $labels.namespace }} does not become ready."
      runbook_url: docs/guides/alerts.md#odradekconnectnotready
  - alert: OdradekCaptureNotReady
    expr: max by (namespace, name) (odradek_operator_condition{kind="Capture",type="Reconciling",status="True"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Capture {{ $labels.name }} in namespace {{ $labels.namespace }} does not become ready."
      runbook_url: docs/guides/alerts.md#odradekcapturenotready
  - alert: OdradekVolumeCannotGrow
    expr: max by (namespace, name) (odradek_operator_condition{type="AutoGrowReady",status="False"}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "A volume of Cluster {{ $labels.name }} needs more space, and has reached maxSize or does not grow."
      runbook_url: docs/guides/alerts.md#odradekvolumecannotgrow
  - alert: OdradekVolumeCannotBeRelieved
    expr: max by (namespace, name) (odradek_operator_condition{type="Balanced",reason="NoSpace"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "A volume of Cluster {{ $labels.name }} fills, and no other broker can take its replicas."
      runbook_url: docs/guides/alerts.md#odradekvolumecannotberelieved
  # The series is absent during a rollout. Its last value counts for an hour, so that the three hours do not begin again.
  - alert: OdradekLoadUneven
    expr: last_over_time((max by (namespace, name) (odradek_operator_load_imbalance))[1h:1m]) > 1.5
    for: 3h
    labels:
      severity: warning
    annotations:
      summary: "A broker of Cluster {{ $labels.name }} stays above 1.5 times the mean load."
      runbook_url: docs/guides/alerts.md#odradekloaduneven
  # Kinds without resources have no reconciliations. An operator that is gone has no series, so the last day counts.
  # A kind that has never succeeded has no time of a success, so its 30 minutes begin with the first error.
  - alert: OdradekOperatorStopped
    expr: |
      time() - max by (kind) (max_over_time(odradek_operator_last_success_timestamp_seconds[1d])) > 1800
      and on (kind) odradek_operator_condition
      or
      sum by (kind) (increase(odradek_operator_reconcile_errors_total[30m])) > 0
      and on (kind) max_over_time(odradek_operator_reconcile_errors_total[1d] offset 30m) > 0
      unless on (kind) max_over_time(odradek_operator_last_success_timestamp_seconds[1d])
      or
      max(max_over_time(odradek_operator_leader[1d])) unless max(max_over_time(odradek_operator_leader[30m])) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "The operator has reconciled no {{ or $labels.kind \"resource\" }} for 30 minutes."
      runbook_url: docs/guides/alerts.md#odradekoperatorstopped
- name: odradek-schema-registry
  rules:
  # An instance that does not answer counts as 0.
  - alert: OdradekSchemaRegistryCannotWrite
    expr: |
      max by (namespace, odradek_cluster) (
        odradek_registry_leader * (1 - odradek_registry_store_failed)
        or 0 * up{odradek_cluster!="",container="schema-registry"}
      ) == 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: "No instance of the schema registry of cluster {{ $labels.odradek_cluster }} can register schemas."
      runbook_url: docs/guides/alerts.md#odradekschemaregistrycannotwrite
  # Pods that do not exist, or have no node, are no targets of Prometheus.
  - alert: OdradekSchemaRegistryNotReady
    expr: max by (namespace, name) (odradek_operator_condition{type="SchemaRegistryReady",status="False"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Not all instances of the schema registry of Cluster {{ $labels.name }} run with its spec."
      runbook_url: docs/guides/alerts.md#odradekschemaregistrynotready
- name: odradek-rest-proxy
  rules:
  - alert: OdradekRestProxyErrors
    expr: |
      sum by (namespace, odradek_cluster) (rate(odradek_rest_proxy_http_requests_total{code=~"5.."}[5m]))
      / sum by (namespace, odradek_cluster) (rate(odradek_rest_proxy_http_requests_total[5m])) > 0.05
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: "The REST proxy of cluster {{ $labels.odradek_cluster }} fails more than 5 % of its requests."
      runbook_url: docs/guides/alerts.md#odradekrestproxyerrors
  - alert: OdradekRestProxyNotReady
    expr: max by (namespace, name) (odradek_operator_condition{type="RestProxyReady",status="False"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Not all instances of the REST proxy of Cluster {{ $labels.name }} run with its spec."
      runbook_url: docs/guides/alerts.md#odradekrestproxynotready
# Without the labels of the capture's pod, so that an alert continues when the pod is replaced.
- name: odradek-capture
  rules:
  # A capture ends when all its tables have stopped, usually before a scrape has seen that.
  - alert: OdradekCaptureDown
    expr: max by (namespace, capture) (avg_over_time(up{container="capture",capture!=""}[5m])) < 0.5
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Capture {{ $labels.capture }} in namespace {{ $labels.namespace }} does not run, or keeps restarting."
      runbook_url: docs/guides/alerts.md#odradekcapturedown
  # The range keeps the alert through a restart of the capture.
  - alert: OdradekTableStopped
    expr: max by (namespace, capture, topic) (max_over_time(odradek_capture_stopped[2m])) > 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: "Capture {{ $labels.capture }} has stopped the table of topic {{ $labels.topic }}."
      runbook_url: docs/guides/alerts.md#odradektablestopped
  # A waiting table does not know its lag, so the lag is no condition.
  - alert: OdradekTableWaiting
    expr: max by (namespace, capture, topic) (max_over_time(odradek_capture_waiting[2m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "The table of topic {{ $labels.topic }} in capture {{ $labels.capture }} waits for something that is unavailable."
      runbook_url: docs/guides/alerts.md#odradektablewaiting
  # The capture subtracts the interval, and an idle table is never overdue. The two alerts above name a cause, so they take precedence.
  - alert: OdradekTableCommitOverdue
    expr: |
      max by (namespace, capture, topic) (odradek_capture_commit_overdue_seconds) > 900
      unless max by (namespace, capture, topic) (odradek_capture_stopped + odradek_capture_waiting) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "The table of topic {{ $labels.topic }} in capture {{ $labels.capture }} has a lag, and its commit is overdue."
      runbook_url: docs/guides/alerts.md#odradektablecommitoverdue
  # This alert and the next two use the time of the event. A counter could rise before the first scrape of a new process, where
  # increase() misses it, and rises only at the commit, which may be 12 hours away. The range outlasts a restart.
  - alert: OdradekTableGap
    expr: |
      time() - max by (namespace, capture, topic) (
        max_over_time(odradek_capture_last_gap_timestamp_seconds[1h])
      ) < 3600
    labels:
      severity: critical
    annotations:
      summary: "Records of topic {{ $labels.topic }} were deleted before capture {{ $labels.capture }} had read them."
      runbook_url: docs/guides/alerts.md#odradektablegap
  - alert: OdradekTableDiverged
    expr: |
      time() - max by (namespace, capture, topic) (
        max_over_time(odradek_capture_last_divergence_timestamp_seconds[1h])
      ) < 3600
    labels:
      severity: critical
    annotations:
      summary: "Topic {{ $labels.topic }} has lost records that capture {{ $labels.capture }} had already read."
      runbook_url: docs/guides/alerts.md#odradektablediverged
  - alert: OdradekTableBadRecords
    expr: |
      time() - max by (namespace, capture, topic) (
        max_over_time(odradek_capture_last_bad_record_timestamp_seconds[1h])
      ) < 3600
    labels:
      severity: warning
    annotations:
      summary: "Capture {{ $labels.capture }} cannot decode records of topic {{ $labels.topic }}."
      runbook_url: docs/guides/alerts.md#odradektablebadrecords
  # A failure lasts until the next attempt, one interval later.
  - alert: OdradekTableMaintenanceFails
    expr: max by (namespace, capture, topic) (odradek_capture_maintenance_failed) > 0
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: "Capture {{ $labels.capture }} cannot maintain the table of topic {{ $labels.topic }}."
      runbook_url: docs/guides/alerts.md#odradektablemaintenancefails
# The signal for autoscalers: docs/guides/autoscaling.md explains it; tests/monitoring/tests/autoscaling.yaml tests it.
- name: odradek-autoscaling
  rules:
  - record: odradek:busy_brokers:by_resource
    labels:
      resource: volume
    expr: |
      sum by (namespace, odradek_cluster) (rate(kafka_server_kafkaserver_linux_disk_write_bytes{odradek_cluster!=""}[5m]))
      / max by (namespace, odradek_cluster) (odradek:broker_capacity:bytes_per_second{resource="volume"} > 0)
  # Brokers do not count what followers fetch. A topic without reported replicas is assumed to have two followers.
  # Rounding down leaves out the additional replicas of the partitions that are moving.
  - record: odradek:network_bytes:rate5m
    labels:
      peer: followers
    expr: |
      sum by (namespace, odradek_cluster) (
        rate(kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster!="",topic!=""}[5m])
        * on (namespace, odradek_cluster, topic) group_left ()
        max by (namespace, odradek_cluster, topic) (
          floor(kafka_topic_partition_replicas{odradek_cluster!=""} / kafka_topic_partitions{odradek_cluster!=""}) - 1
        )
        or 2 * rate(kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster!="",topic!=""}[5m])
      )
  # Only the busier direction. The bytes of followers are in both. The series without a topic is the total.
  - record: odradek:network_bytes:rate5m
    labels:
      peer: clients
    expr: |
      sum by (namespace, odradek_cluster) (rate(kafka_server_brokertopicmetrics_bytesout_total{odradek_cluster!="",topic=""}[5m]))
      > sum by (namespace, odradek_cluster) (rate(kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster!="",topic=""}[5m]))
      or sum by (namespace, odradek_cluster) (rate(kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster!="",topic=""}[5m]))
  - record: odradek:busy_brokers:by_resource
    labels:
      resource: network
    expr: |
      sum by (namespace, odradek_cluster) (odradek:network_bytes:rate5m)
      / max by (namespace, odradek_cluster) (odradek:broker_capacity:bytes_per_second{resource="network"} > 0)
  # A broker that has moved to another node has two series in the range.
  - record: odradek:busy_brokers:by_resource
    labels:
      resource: threads
    expr: |
      sum by (namespace, odradek_cluster) (
        1 - avg by (namespace, odradek_cluster, instance) (
          avg_over_time(kafka_network_socketserver_networkprocessoravgidle_percent{odradek_cluster!=""}[5m])
        )
      )
  # Keeps its value while replicas move. The offset covers the time until the controller reports a move. The range of 8m covers
  # that offset, the averages above, and the minute over which a broker measures its threads.
  # The network is computed from clients' traffic, so it may raise the kept value. Alone, it could be too low to replace that.
  - record: odradek:busy_brokers:max
    expr: |
      max by (namespace, odradek_cluster) (
        odradek:busy_brokers:by_resource offset 1m
        unless on (namespace, odradek_cluster) max_over_time(odradek_reassigning_partitions[8m]) > 0
        or
        odradek:busy_brokers:by_resource{resource="network"} offset 1m
        and on (namespace, odradek_cluster) last_over_time(odradek:busy_brokers:max[15m])
        or
        last_over_time(odradek:busy_brokers:max[15m])
        and on (namespace, odradek_cluster) max_over_time(odradek_reassigning_partitions[8m]) > 0
      )
