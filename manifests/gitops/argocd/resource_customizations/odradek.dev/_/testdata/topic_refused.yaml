# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  creationTimestamp: "2027-01-05T14:36:32Z"
  generation: 2
  name: orders
  namespace: refusal
  resourceVersion: "1957"
  uid: 18f13d00-a4de-4ce7-a9f1-c59eb881b850
spec:
  clusterRef:
    name: events
  config:
    retention.days: 1
  partitions: 3
status:
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:35Z"
    message: "spec.config[\"retention.days\"]: unknown topic setting \"retention.days\"; known: cleanup.policy, compression.gzip.level, compression.lz4.level, compression.type, compression.zstd.level, confluent.key.schema.validation, confluent.key.subject.name.strategy, confluent.value.schema.validation, confluent.value.subject.name.strategy, delete.retention.ms, errors.deadletterqueue.group.enable, file.delete.delay.ms, flush.messages, flush.ms, follower.replication.throttled.replicas, index.interval.bytes, internal.segment.bytes, leader.replication.throttled.replicas, local.retention.bytes, local.retention.ms, max.compaction.lag.ms, max.decompressed.message.bytes, max.message.bytes, message.timestamp.after.max.ms, message.timestamp.before.max.ms, message.timestamp.type, min.cleanable.dirty.ratio, min.compaction.lag.ms, min.insync.replicas, placement.leader.rack, placement.pinned, preallocate, remote.copy.lag.bytes, remote.copy.lag.ms, remote.log.copy.disable, remote.log.delete.on.disable, remote.storage.enable, retention.bytes, retention.ms, segment.bytes, segment.index.bytes, segment.jitter.ms, segment.ms, unclean.leader.election.enable; correct or remove each setting that is named here"
    observedGeneration: 2
    reason: InvalidConfig
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:34Z"
    message: waiting for the user to fix the problem
    observedGeneration: 2
    reason: Stalled
    status: "False"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:35Z"
    message: "spec.config[\"retention.days\"]: unknown topic setting \"retention.days\"; known: cleanup.policy, compression.gzip.level, compression.lz4.level, compression.type, compression.zstd.level, confluent.key.schema.validation, confluent.key.subject.name.strategy, confluent.value.schema.validation, confluent.value.subject.name.strategy, delete.retention.ms, errors.deadletterqueue.group.enable, file.delete.delay.ms, flush.messages, flush.ms, follower.replication.throttled.replicas, index.interval.bytes, internal.segment.bytes, leader.replication.throttled.replicas, local.retention.bytes, local.retention.ms, max.compaction.lag.ms, max.decompressed.message.bytes, max.message.bytes, message.timestamp.after.max.ms, message.timestamp.before.max.ms, message.timestamp.type, min.cleanable.dirty.ratio, min.compaction.lag.ms, min.insync.replicas, placement.leader.rack, placement.pinned, preallocate, remote.copy.lag.bytes, remote.copy.lag.ms, remote.log.copy.disable, remote.log.delete.on.disable, remote.storage.enable, retention.bytes, retention.ms, segment.bytes, segment.index.bytes, segment.jitter.ms, segment.ms, unclean.leader.election.enable; correct or remove each setting that is named here"
    observedGeneration: 2
    reason: InvalidConfig
    status: "True"
    type: Stalled
  observedGeneration: 2
  partitions: 3
  replicas: 3
  topicId: id1
  topicName: orders
