# SPDX-License-Identifier: Apache-2.0
# tools/generate/src/monitoring/dashboard.rs describes the fields. `make generate` writes the file for Grafana.
title: Odradek / Cluster
description: Health, traffic and latency of one cluster, and its brokers side by side.
scope: namespace="$namespace",odradek_cluster="$cluster"
variables:
- {name: namespace, series: odradek_build_info, label: namespace}
- {name: cluster, series: 'odradek_build_info{namespace="$namespace"}', label: odradek_cluster}
rows:
- title: Health
  panels:
  - title: Brokers
    description: Registered brokers that are not fenced.
    kind: number
    queries:
    - expr: sum(kafka_controller_kafkacontroller_activebrokercount{$scope})
  - title: Fenced brokers
    description: Brokers that are down or cut off. One at a time is normal during a rollout.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: sum(kafka_controller_kafkacontroller_fencedbrokercount{$scope})
  - title: Active controllers
    description: Without a controller no leader is elected and no topic is changed.
    kind: number
    normal: {value: 1, otherwise: red}
    queries:
    - expr: sum(kafka_controller_kafkacontroller_activecontrollercount{$scope})
  - title: Offline partitions
    description: Partitions without a leader. Clients can neither read nor write them.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: sum(kafka_controller_kafkacontroller_offlinepartitionscount{$scope})
  - title: Below min ISR
    description: Partitions that refuse writes with acks=all.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: sum(kafka_server_replicamanager_underminisrpartitioncount{$scope})
  - title: Under-replicated
    description: Partitions with a replica that is not in sync.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: sum(kafka_server_replicamanager_underreplicatedpartitions{$scope})
  - title: Offline replicas
    description: Replicas with a damaged log or a disk error.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: sum(kafka_server_replicamanager_offlinereplicacount{$scope})
  - title: Unclean elections
    description: Elections in the time range of the dashboard that may have lost acknowledged records.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: ceil(sum(increase(kafka_controller_controllerstats_uncleanleaderelections_total{$scope}[$__range])))
  - title: Partitions in trouble
    description: A rollout shows as one rise of under-replicated partitions for each broker.
    queries:
    - legend: offline
      expr: sum(kafka_controller_kafkacontroller_offlinepartitionscount{$scope})
    - legend: below min ISR
      expr: sum(kafka_server_replicamanager_underminisrpartitioncount{$scope})
    - legend: at min ISR
      expr: sum(kafka_server_replicamanager_atminisrpartitioncount{$scope})
    - legend: under-replicated
      expr: sum(kafka_server_replicamanager_underreplicatedpartitions{$scope})
    - legend: with a late transaction
      expr: sum(kafka_server_replicamanager_partitionswithlatetransactionscount{$scope})
    - legend: logs that cannot be compacted
      expr: sum(kafka_log_logcleanermanager_uncleanable_partitions_count{$scope})
  - title: ISR changes
    description: Changes without a restart of a broker mean that a follower is too slow.
    unit: ops
    queries:
    - legend: shrinks
      expr: sum(rate(kafka_server_replicamanager_isrshrinks_total{$scope}[$__rate_interval]))
    - legend: expands
      expr: sum(rate(kafka_server_replicamanager_isrexpands_total{$scope}[$__rate_interval]))
  - title: Age of the controller Lease
    description: Time since each broker last read the Lease. It rises while the API server does not answer.
    unit: s
    queries:
    - legend: "{{instance}}"
      expr: odradek_lease_age_seconds{$scope}
- title: Traffic
  panels:
  - title: Bytes
    description: Record batches from producers and to consumers, without replication.
    unit: Bps
    queries:
    - legend: in
      expr: sum(rate(kafka_server_brokertopicmetrics_bytesin_total{$scope,topic=""}[$__rate_interval]))
    - legend: out
      expr: sum(rate(kafka_server_brokertopicmetrics_bytesout_total{$scope,topic=""}[$__rate_interval]))
  - title: Requests
    description: Requests of clients and of other brokers.
    unit: reqps
    queries:
    - legend: "{{request}}"
      expr: sum by (request) (rate(kafka_network_requestmetrics_requests_total{$scope}[$__rate_interval])) > 0
  - title: Failed requests
    description: Counted for each partition. Clients retry most of them, as after a change of the leader.
    unit: reqps
    queries:
    - legend: Produce
      expr: sum(rate(kafka_server_brokertopicmetrics_failedproducerequests_total{$scope,topic=""}[$__rate_interval]))
    - legend: Fetch
      expr: sum(rate(kafka_server_brokertopicmetrics_failedfetchrequests_total{$scope,topic=""}[$__rate_interval]))
- title: Latency
  panels:
  - title: Requests, 99th percentile
    description: Of all brokers together. Produce includes the wait for the in-sync replicas.
    unit: s
    queries:
    - legend: "{{request}}"
      expr: histogram_quantile(0.99, sum by (request, le) (rate(odradek_request_seconds_bucket{$scope}[$__rate_interval])))
  - title: Appends, 99th percentile
    description: Writes to the logs. If Produce is slow and these are not, look at the network and the followers.
    unit: s
    queries:
    - legend: "{{instance}}"
      expr: histogram_quantile(0.99, sum by (instance, le) (rate(odradek_append_seconds_bucket{$scope}[$__rate_interval])))
  - title: fsync, 99th percentile
    description: Producers wait for an fsync only in topics with flush.messages.
    unit: s
    queries:
    - legend: "{{instance}}"
      expr: histogram_quantile(0.99, sum by (instance, le) (rate(odradek_fsync_seconds_bucket{$scope}[$__rate_interval])))
- title: Brokers
  panels:
  - title: Bytes in
    description: Record batches from producers. One broker far above the others leads the busy partitions.
    unit: Bps
    queries:
    - legend: "{{instance}}"
      expr: rate(kafka_server_brokertopicmetrics_bytesin_total{$scope,topic=""}[$__rate_interval])
  - title: Leaders
    description: Partitions that each broker leads.
    queries:
    - legend: "{{instance}}"
      expr: kafka_server_replicamanager_leadercount{$scope}
  - title: Connections
    description: Open connections of all listeners.
    queries:
    - legend: "{{instance}}"
      expr: sum by (instance) (kafka_server_socket_server_metrics_connection_count{$scope})
  - title: CPU
    description: Cores that each broker uses.
    queries:
    - legend: "{{instance}}"
      expr: rate(process_cpu_seconds_total{$scope}[$__rate_interval])
  - title: Busy share of the threads that serve clients
    description: Near 100 % requests wait for a thread.
    unit: percentunit
    queries:
    - legend: "{{instance}}"
      expr: 1 - kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent{$scope}
  - title: Resident memory
    description: Without the page cache.
    unit: bytes
    queries:
    - legend: "{{instance}}"
      expr: process_resident_memory_bytes{$scope}
  - title: Memory for requests in use
    description: At 100 % a broker reads less from its clients.
    unit: percentunit
    queries:
    - legend: "{{instance}}"
      expr: odradek_request_budget_used_bytes{$scope} / odradek_request_budget_bytes{$scope}
  - title: Open files
    description: Share of the limit of the process. Logs and connections count.
    unit: percentunit
    queries:
    - legend: "{{instance}}"
      expr: process_open_fds{$scope} / process_max_fds{$scope}
  - title: Open files of active segments
    description: Share of their cache. A full cache is harmless unless files are evicted steadily.
    unit: percentunit
    queries:
    - legend: "{{instance}}"
      expr: odradek_file_cache_files{$scope} / odradek_file_cache_max_files{$scope}
  - title: Evicted files
    description: Files that are closed each second to open others. That costs CPU; a higher limit of open files helps.
    queries:
    - legend: "{{instance}}"
      expr: rate(odradek_file_cache_evictions_total{$scope}[$__rate_interval])
  - title: Visits of replicas
    description: Visits by periodic tasks each second. They grow with the partitions that have clients.
    queries:
    - legend: "{{instance}}"
      expr: rate(odradek_replica_visits_total{$scope}[$__rate_interval])
  - title: Versions
    description: Brokers by version. Several versions are normal only during an upgrade.
    kind: table
    column: brokers
    queries:
    - expr: count by (version) (odradek_build_info{$scope})
- title: Volumes
  panels:
  - title: Used share
    description: A broker refuses records when only the reserve for metadata is left.
    unit: percentunit
    queries:
    - legend: "{{instance}}"
      expr: 1 - odradek_volume_available_bytes{$scope} / odradek_volume_size_bytes{$scope}
  - title: Available space
    description: Space on the volume of each broker.
    unit: bytes
    queries:
    - legend: "{{instance}}"
      expr: odradek_volume_available_bytes{$scope}
  - title: Available inodes
    description: Files that the volume of each broker can still hold. Each partition needs several.
    queries:
    - legend: "{{instance}}"
      expr: odradek_volume_available_inodes{$scope}
  - title: Disk traffic
    description: Reads mean that consumers or followers ask for records outside the page cache.
    unit: Bps
    queries:
    - legend: "{{instance}} writes"
      expr: rate(kafka_server_kafkaserver_linux_disk_write_bytes{$scope}[$__rate_interval])
    - legend: "{{instance}} reads"
      expr: rate(kafka_server_kafkaserver_linux_disk_read_bytes{$scope}[$__rate_interval])
- title: Damage and repair
  panels:
  - title: Damaged replicas
    description: A repair needs no help unless its state is waiting or no-intact-copy. `odradek health` names the files.
    queries:
    - legend: "{{state}}"
      expr: sum by (state) (odradek_damaged_replicas{$scope})
  - title: Stalled tasks
    description: Replicas whose background task makes no progress. `odradek health` names the partitions and the cause.
    queries:
    - legend: "{{task}}"
      expr: sum by (task) (odradek_stalled_tasks{$scope})
  - title: Repairs
    description: Repairs since each broker started. Replace a volume on which damage returns.
    queries:
    - legend: "{{instance}}"
      expr: odradek_replica_repairs_total{$scope}
  - title: Repair traffic
    description: Records that each broker copies from other replicas to replace damaged ones.
    unit: Bps
    queries:
    - legend: "{{instance}}"
      expr: rate(odradek_replica_repaired_bytes_total{$scope}[$__rate_interval])
  - title: Scrubber
    description: Stored records that each broker verifies in the background, as an average of the last hour.
    unit: Bps
    queries:
    - legend: "{{instance}}"
      expr: rate(odradek_scrubber_verified_bytes_total{$scope}[1h])
  - title: Refused truncations
    description: Replicas that keep committed records which their leader lacks. They wait for your decision.
    queries:
    - legend: "{{instance}}"
      expr: odradek_replicas_refusing_truncation{$scope}
  - title: Set aside
    description: Size of the directories that each broker keeps without using them. They stay until you recover or delete them.
    unit: bytes
    queries:
    - legend: "{{instance}}"
      expr: odradek_set_aside_bytes{$scope}
- title: Tiered storage
  panels:
  - title: Remote size
    description: Records in the bucket, and objects that wait for their deletion. This row is empty without an object store.
    unit: bytes
    queries:
    - legend: records
      expr: sum(kafka_server_brokertopicmetrics_remotelogsizebytes{$scope})
    - legend: to be deleted
      expr: sum(kafka_server_brokertopicmetrics_remotedeletelagbytes{$scope})
  - title: Not uploaded
    description: Records of tiered topics that are only on the volumes, by leader.
    unit: bytes
    queries:
    - legend: "{{instance}}"
      expr: sum by (instance) (kafka_server_brokertopicmetrics_remotecopylagbytes{$scope})
  - title: Upload lag
    description: By default, records are uploaded within 15 minutes, and a snapshot of the metadata every 5 minutes.
    unit: s
    queries:
    - legend: oldest waiting record
      expr: max(odradek_tiered_pending_age_seconds{$scope})
    - legend: last snapshot
      expr: max(odradek_tiered_snapshot_age_seconds{$scope})
  - title: Object store traffic
    description: Bytes that all brokers write to the bucket and read from it.
    unit: Bps
    queries:
    - legend: upload
      expr: sum(rate(kafka_server_brokertopicmetrics_remotecopybytes_total{$scope}[$__rate_interval]))
    - legend: read
      expr: sum(rate(kafka_server_brokertopicmetrics_remotefetchbytes_total{$scope}[$__rate_interval]))
  - title: Object store requests
    description: Requests of all brokers. Most providers charge for each request.
    unit: reqps
    queries:
    - legend: upload
      expr: sum(rate(kafka_server_brokertopicmetrics_remotecopyrequests_total{$scope}[$__rate_interval]))
    - legend: read
      expr: sum(rate(kafka_server_brokertopicmetrics_remotefetchrequests_total{$scope}[$__rate_interval]))
    - legend: delete
      expr: sum(rate(kafka_server_brokertopicmetrics_remotedeleterequests_total{$scope}[$__rate_interval]))
    - legend: list
      expr: sum(rate(odradek_tiered_list_requests_total{$scope}[$__rate_interval]))
    - legend: failed upload
      expr: sum(rate(kafka_server_brokertopicmetrics_remotecopyerrors_total{$scope}[$__rate_interval]))
    - legend: failed read
      expr: sum(rate(kafka_server_brokertopicmetrics_remotefetcherrors_total{$scope}[$__rate_interval]))
    - legend: failed delete
      expr: sum(rate(kafka_server_brokertopicmetrics_remotedeleteerrors_total{$scope}[$__rate_interval]))
  - title: Problems of tiered storage
    description: All of these are normally 0. `odradek tiered-storage status` shows the details.
    queries:
    - legend: brokers whose store fails
      expr: sum(1 - odradek_tiered_store_up{$scope})
    - legend: bucket conflict
      expr: max(odradek_tiered_bucket_conflict{$scope})
    - legend: blocked partitions
      expr: sum(odradek_tiered_blocked_partitions{$scope})
    - legend: gaps in the last hour
      expr: sum(increase(odradek_tiered_gaps_total{$scope}[1h]))
    - legend: unreadable objects in the last hour
      expr: sum(increase(odradek_tiered_unreadable_objects_total{$scope}[1h]))
    - legend: kept objects
      expr: max(odradek_tiered_kept_objects{$scope})
- title: Backup
  panels:
  - title: Age of the recovery point
    description: A restore could lose what was acknowledged within this time. This row is empty without `spec.backup`.
    unit: s
    queries:
    - legend: age
      expr: max(odradek_backup_recovery_point_age_seconds{$scope})
    - legend: threshold of the alert
      expr: 3 * max(odradek_backup_interval_seconds{$scope})
  - title: Unprotected topics
    description: Topics whose records are not backed up. `odradek backup status` names them.
    queries:
    - legend: topics
      expr: max(odradek_backup_unprotected_topics{$scope})
- title: Rebalance
  panels:
  - title: Replicas
    description: Replicas on each broker.
    queries:
    - legend: "{{instance}}"
      expr: kafka_server_replicamanager_partitioncount{$scope}
  - title: Partitions that move
    description: Reassignments in progress, and partitions whose preferred replica is not the leader.
    queries:
    - legend: reassigning
      expr: sum(odradek_reassigning_partitions{$scope})
    - legend: without their preferred leader
      expr: sum(kafka_controller_kafkacontroller_preferredreplicaimbalancecount{$scope})
  - title: Bytes to copy
    description: What the reassignments in progress have not copied yet.
    unit: bytes
    queries:
    - legend: remaining
      expr: sum(odradek_reassignment_remaining_bytes{$scope})
- title: Client metrics
  panels:
  - title: Pushes of clients
    description: Accepted pushes of client metrics. Clients push only if spec.clientMetrics or a subscription asks them to.
    unit: reqps
    queries:
    - legend: "{{instance}}"
      expr: sum by (instance) (rate(odradek_client_metrics_pushes_total{$scope}[$__rate_interval]))
  - title: Pushed data points
    description: Data points a second that the collector has accepted, or that the brokers have dropped.
    queries:
    - legend: forwarded
      expr: sum(rate(odradek_client_metrics_forwarded_points_total{$scope}[$__rate_interval]))
    - legend: "dropped: {{reason}}"
      expr: sum by (reason) (rate(odradek_client_metrics_dropped_points_total{$scope}[$__rate_interval]))
- title: Schema registry
  panels:
  - title: Registry requests
    description: Responses of all instances by status. Serialisers ask for things that may not exist, so 404 is normal.
    unit: reqps
    queries:
    - legend: "{{code}}"
      expr: sum by (code) (rate(odradek_registry_http_requests_total{$scope}[$__rate_interval]))
  - title: Registry latency
    description: 99th percentile of the time until a response.
    unit: s
    queries:
    - legend: "{{method}}"
      expr: histogram_quantile(0.99, sum by (method, le) (rate(odradek_registry_http_request_duration_seconds_bucket{$scope}[$__rate_interval])))
  - title: Registry instances
    description: One instance is the leader, and all have read the topic _schemas to its end.
    queries:
    - legend: leaders
      expr: sum(odradek_registry_leader{$scope})
    - legend: "{{instance}} records behind"
      expr: odradek_registry_lag_records{$scope}
  - title: Schemas
    description: Registered schemas by format.
    queries:
    - legend: "{{format}}"
      expr: max by (format) (odradek_registry_schemas{$scope})
- title: REST proxy
  panels:
  - title: Proxy requests
    description: Responses of all instances by status. 429 means that an account or an instance has reached a limit.
    unit: reqps
    queries:
    - legend: "{{code}}"
      expr: sum by (code) (rate(odradek_rest_proxy_http_requests_total{$scope}[$__rate_interval]))
  - title: Proxy write latency
    description: 99th percentile of the time until the response to a write.
    unit: s
    queries:
    - legend: "{{route}}"
      expr: histogram_quantile(0.99, sum by (route, le) (rate(odradek_rest_proxy_http_request_duration_seconds_bucket{$scope,method="POST",route=~".*/topics/.*"}[$__rate_interval])))
  - title: Proxy records
    description: Records a second. The caller of a failed record has got an error.
    queries:
    - legend: written
      expr: sum(rate(odradek_rest_proxy_records_written_total{$scope}[$__rate_interval]))
    - legend: failed
      expr: sum(rate(odradek_rest_proxy_records_failed_total{$scope}[$__rate_interval]))
    - legend: read
      expr: sum(rate(odradek_rest_proxy_records_read_total{$scope}[$__rate_interval]))
  - title: Proxy limits
    description: The used share of each limit on the busiest instance. With a login, one account may use half.
    unit: percentunit
    queries:
    - legend: "{{limit}}"
      expr: max by (limit) (odradek_rest_proxy_limit_used{$scope} / odradek_rest_proxy_limit_size{$scope})
