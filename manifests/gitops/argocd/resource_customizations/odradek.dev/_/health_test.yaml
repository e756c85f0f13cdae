# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
tests:
- healthStatus:
    message: the resource is being deleted
    status: Progressing
  inputPath: testdata/cluster_deleting.yaml
- healthStatus:
    message: waiting for the operator to reconcile the present spec
    status: Progressing
  inputPath: testdata/cluster_new_generation.yaml
- healthStatus:
    message: the brokers are reachable through the bootstrap Service
    status: Healthy
  inputPath: testdata/cluster_old_version.yaml
- healthStatus:
    message: "1 partitions have no leader: orders-0"
    status: Progressing
  inputPath: testdata/cluster_outage.yaml
- healthStatus:
    message: >-
      spec.paused is true; the brokers have generation 1 of the spec, and only
      certificates are renewed
    status: Suspended
  inputPath: testdata/cluster_paused.yaml
- healthStatus:
    message: the brokers are reachable through the bootstrap Service
    status: Healthy
  inputPath: testdata/cluster_ready.yaml
- healthStatus:
    message: "spec.config[\"log.retention.days\"]: unsupported setting; remove it"
    status: Degraded
  inputPath: testdata/cluster_refused.yaml
- healthStatus:
    message: >-
      2 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Starting
    status: Progressing
  inputPath: testdata/cluster_rolling.yaml
- healthStatus:
    message: >-
      3 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Running; spec.rollout.paused is true
    status: Suspended
  inputPath: testdata/cluster_rollout_paused.yaml
- healthStatus:
    message: waiting for the operator to reconcile the present spec
    status: Progressing
  inputPath: testdata/topic_new.yaml
- healthStatus:
    message: Cluster events is paused
    status: Suspended
  inputPath: testdata/topic_paused.yaml
- healthStatus:
    message: the topic matches the spec
    status: Healthy
  inputPath: testdata/topic_ready.yaml
- healthStatus:
    message: "spec.config[\"retention.days\"]: unknown topic setting \"retention.days\"; known: cleanup.policy, compression.gzip.level, compression.lz4.level, compression.type, compression.zstd.level, confluent.key.schema.validation, confluent.key.subject.name.strategy, confluent.value.schema.validation, confluent.value.subject.name.strategy, delete.retention.ms, errors.deadletterqueue.group.enable, file.delete.delay.ms, flush.messages, flush.ms, follower.replication.throttled.replicas, index.interval.bytes, internal.segment.bytes, leader.replication.throttled.replicas, local.retention.bytes, local.retention.ms, max.compaction.lag.ms, max.decompressed.message.bytes, max.message.bytes, message.timestamp.after.max.ms, message.timestamp.before.max.ms, message.timestamp.type, min.cleanable.dirty.ratio, min.compaction.lag.ms, min.insync.replicas, placement.leader.rack, placement.pinned, preallocate, remote.copy.lag.bytes, remote.copy.lag.ms, remote.log.copy.disable, remote.log.delete.on.disable, remote.storage.enable, retention.bytes, retention.ms, segment.bytes, segment.index.bytes, segment.jitter.ms, segment.ms, unclean.leader.election.enable; correct or remove each setting that is named here"
    status: Degraded
  inputPath: testdata/topic_refused.yaml
- healthStatus:
    message: the brokers know the user as the spec describes it
    status: Healthy
  inputPath: testdata/user_ready.yaml
- healthStatus:
    message: "the Cluster has no listener with authentication by certificates (type: tls); add one to its spec.listeners"
    status: Degraded
  inputPath: testdata/user_refused.yaml
- healthStatus:
    message: >-
      Cluster events does not exist in namespace creation; create it, or correct
      spec.clusterRef
    status: Progressing
  inputPath: testdata/user_without_cluster.yaml
