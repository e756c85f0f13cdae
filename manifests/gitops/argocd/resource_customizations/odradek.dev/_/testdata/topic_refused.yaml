# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  creationTimestamp: "2026-12-26T02:40:17Z"
  generation: 2
  name: orders
  namespace: refusal
  resourceVersion: "2064"
  uid: 6ba275bb-e42b-4767-8522-baba587f8cd8
spec:
  clusterRef:
    name: events
  config:
    retention.days: 1
  partitions: 3
status:
  conditions:
  - lastTransitionTime: "2026-12-26T02:40:33Z"
    message: "spec.config[\"retention.days\"]: unknown topic setting \"retention.days\"; known: cleanup.policy, compression.gzip.level, compression.lz4.level, compression.type, compression.zstd.level, confluent.key.schema.validation, confluent.key.subject.name.strategy, confluent.value.schema.validation, confluent.value.subject.name.strategy, delete.retention.ms, errors.deadletterqueue.group.enable, file.delete.delay.ms, flush.messages, flush.ms, follower.replication.throttled.replicas, index.interval.bytes, leader.replication.throttled.replicas, local.retention.bytes, local.retention.ms, max.compaction.lag.ms, max.message.bytes, message.timestamp.after.max.ms, message.timestamp.before.max.ms, message.timestamp.type, min.cleanable.dirty.ratio, min.compaction.lag.ms, min.insync.replicas, preallocate, remote.copy.lag.bytes, remote.copy.lag.ms, remote.log.copy.disable, remote.log.delete.on.disable, remote.storage.enable, retention.bytes, retention.ms, segment.bytes, segment.index.bytes, segment.jitter.ms, segment.ms, unclean.leader.election.enable"
    observedGeneration: 2
    reason: InvalidConfig
    status: "False"
    type: Ready
  - lastTransitionTime: "2026-12-26T02:40:29Z"
    message: waiting for the user to fix the problem
    observedGeneration: 2
    reason: Stalled
    status: "False"
    type: Reconciling
  - lastTransitionTime: "2026-12-26T02:40:33Z"
    message: "spec.config[\"retention.days\"]: unknown topic setting \"retention.days\"; known: cleanup.policy, compression.gzip.level, compression.lz4.level, compression.type, compression.zstd.level, confluent.key.schema.validation, confluent.key.subject.name.strategy, confluent.value.schema.validation, confluent.value.subject.name.strategy, delete.retention.ms, errors.deadletterqueue.group.enable, file.delete.delay.ms, flush.messages, flush.ms, follower.replication.throttled.replicas, index.interval.bytes, leader.replication.throttled.replicas, local.retention.bytes, local.retention.ms, max.compaction.lag.ms, max.message.bytes, message.timestamp.after.max.ms, message.timestamp.before.max.ms, message.timestamp.type, min.cleanable.dirty.ratio, min.compaction.lag.ms, min.insync.replicas, preallocate, remote.copy.lag.bytes, remote.copy.lag.ms, remote.log.copy.disable, remote.log.delete.on.disable, remote.storage.enable, retention.bytes, retention.ms, segment.bytes, segment.index.bytes, segment.jitter.ms, segment.ms, unclean.leader.election.enable"
    observedGeneration: 2
    reason: InvalidConfig
    status: "True"
    type: Stalled
  observedGeneration: 2
  partitions: 3
  replicas: 3
  topicId: id1
  topicName: orders
