# SPDX-License-Identifier: Apache-2.0
# tools/generate/src/monitoring/dashboard.rs describes the fields. `make generate` writes the file for Grafana.
title: Odradek / Topics and groups
description: The busiest topics of one cluster, and how far its consumer groups are behind.
scope: namespace="$namespace",odradek_cluster="$cluster"
variables:
- {name: namespace, series: odradek_build_info, label: namespace}
- {name: cluster, series: 'odradek_build_info{namespace="$namespace"}', label: odradek_cluster}
- {name: topic, series: "kafka_topic_partitions{$scope}", label: topic, all: .+}
- {name: group, series: "kafka_consumergroup_members{$scope}", label: consumergroup, all: .+}
rows:
- title: Overview
  panels:
  - title: Topics
    description: Selected topics, including the internal ones.
    kind: number
    queries:
    - expr: count(kafka_topic_partitions{$scope,topic=~"$topic"})
  - title: Partitions
    description: Partitions of the selected topics.
    kind: number
    queries:
    - expr: sum(kafka_topic_partitions{$scope,topic=~"$topic"})
  - title: Size
    description: Logs of the selected topics, with all replicas.
    kind: number
    unit: bytes
    queries:
    - expr: sum(kafka_log_log_size{$scope,topic=~"$topic"})
  - title: Groups
    description: Selected consumer groups.
    kind: number
    queries:
    - expr: count(kafka_consumergroup_members{$scope,consumergroup=~"$group"})
  - title: Largest lag
    description: Age of the oldest record that one of the selected groups has not read.
    kind: number
    unit: s
    queries:
    - expr: max(odradek_consumergroup_lag_seconds{$scope,consumergroup=~"$group",topic=~"$topic"})
  - title: Age of the lag figures
    description: Coordinators compute the lag in the background. The age rises if a leader does not answer them.
    kind: number
    unit: s
    queries:
    - expr: max(odradek_lag_age_seconds{$scope})
- title: The 20 busiest topics
  panels:
  - title: Bytes in
    description: Record batches from producers, as they are compressed.
    unit: Bps
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (rate(kafka_server_brokertopicmetrics_bytesin_total{$scope,topic=~"$topic"}[$__rate_interval])))
  - title: Bytes out
    description: Record batches to consumers.
    unit: Bps
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (rate(kafka_server_brokertopicmetrics_bytesout_total{$scope,topic=~"$topic"}[$__rate_interval])))
  - title: Records in
    description: Records from producers.
    unit: cps
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (rate(kafka_server_brokertopicmetrics_messagesin_total{$scope,topic=~"$topic"}[$__rate_interval])))
  - title: Size
    description: With all replicas.
    unit: bytes
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (kafka_log_log_size{$scope,topic=~"$topic"}))
  - title: Failed Produce requests
    description: Counted for each partition.
    unit: reqps
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (rate(kafka_server_brokertopicmetrics_failedproducerequests_total{$scope,topic=~"$topic"}[$__rate_interval])))
  - title: Replicas that are not in sync
    description: Replicas of the topic that are outside the ISR of their partition.
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (kafka_topic_partition_replicas{$scope,topic=~"$topic"} - kafka_topic_partition_in_sync_replica{$scope,topic=~"$topic"}))
- title: Consumer groups
  panels:
  - title: Lag in seconds
    description: Age of the oldest record that the group has not read. The 20 largest.
    unit: s
    queries:
    - legend: "{{consumergroup}}: {{topic}}"
      expr: topk(20, max by (consumergroup, topic) (odradek_consumergroup_lag_seconds{$scope,consumergroup=~"$group",topic=~"$topic"}))
  - title: Lag in records
    description: Offsets between the commit of the group and the high watermark. The 20 largest.
    queries:
    - legend: "{{consumergroup}}: {{topic}}"
      expr: topk(20, sum by (consumergroup, topic) (kafka_consumergroup_lag_sum{$scope,consumergroup=~"$group",topic=~"$topic"}))
  - title: Members
    description: The 20 largest groups.
    queries:
    - legend: "{{consumergroup}}"
      expr: topk(20, sum by (consumergroup) (kafka_consumergroup_members{$scope,consumergroup=~"$group"}))
  - title: Groups without members
    description: Groups with committed offsets whose consumers have stopped, or assign their partitions themselves.
    kind: table
    column: lag in records
    queries:
    - expr: sum by (consumergroup) (kafka_consumergroup_lag_sum{$scope,consumergroup=~"$group",topic=~"$topic"}) and on (consumergroup) kafka_consumergroup_members{$scope} == 0
  - title: Groups by state
    description: All groups of the cluster, by rebalance protocol. A NotReady streams group waits for its topics. All others but Stable and Empty groups are in a rebalance.
    queries:
    - legend: "{{type}} {{state}}"
      expr: sum by (type, state) (odradek_groups{$scope})
  - title: Rebalances
    description: Of all groups of the cluster. A steady rate means that a group never settles.
    unit: ops
    queries:
    - legend: rebalances
      expr: sum(rate(odradek_group_rebalances_total{$scope}[$__rate_interval]))
- title: Queues
  panels:
  - title: Age of the oldest job
    description: Of the jobs that are due and unfinished. The 20 largest.
    unit: s
    queries:
    - legend: "{{group}}: {{topic}}"
      expr: topk(20, max by (group, topic) (odradek_share_oldest_due_age_seconds{$scope,group=~"$group",topic=~"$topic"}))
  - title: Waiting jobs
    description: Jobs that a worker can take now. The 20 largest.
    queries:
    - legend: "{{group}}: {{topic}}"
      expr: topk(20, sum by (group, topic) (odradek_share_waiting_records{$scope,group=~"$group",topic=~"$topic"}))
  - title: Locked jobs
    description: Jobs that workers have. The 20 largest.
    queries:
    - legend: "{{group}}: {{topic}}"
      expr: topk(20, sum by (group, topic) (odradek_share_locked_records{$scope,group=~"$group",topic=~"$topic"}))
  - title: Delayed jobs
    description: Jobs in back-off, or before their timestamp. The 20 largest.
    queries:
    - legend: "{{group}}: {{topic}}"
      expr: topk(20, sum by (group, topic) (odradek_share_delayed_records{$scope,group=~"$group",topic=~"$topic"}))
  - title: Pending dead letters
    description: Failed jobs whose dead letter is not written yet. The 20 largest.
    queries:
    - legend: "{{group}}: {{topic}}"
      expr: topk(20, sum by (group, topic) (odradek_share_pending_dead_letters{$scope,group=~"$group",topic=~"$topic"}))
  - title: Removed jobs
    description: The total number of jobs that retention or a trim deleted while they were unfinished. The 20 largest.
    queries:
    - legend: "{{group}}: {{topic}}"
      expr: topk(20, sum by (group, topic) (odradek_share_removed_records{$scope,group=~"$group",topic=~"$topic"}))
  - title: Failures
    description: Of all queues of the cluster.
    unit: ops
    queries:
    - legend: expired locks
      expr: sum(rate(odradek_share_expired_locks_total{$scope}[$__rate_interval]))
    - legend: dead letters
      expr: sum(rate(odradek_share_dead_letters_total{$scope}[$__rate_interval]))
    - legend: failed writes of dead letters
      expr: sum(rate(odradek_share_dead_letter_failures_total{$scope}[$__rate_interval]))
    - legend: fetches at the limit of ranges
      expr: sum(rate(odradek_share_fetches_at_range_limit_total{$scope}[$__rate_interval]))
