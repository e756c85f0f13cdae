# SPDX-License-Identifier: Apache-2.0
# MirrorMaker 2 copies the topics of another Kafka, and the offsets of its groups, into the Cluster demo. The Secret kafka has that
# Kafka's bootstrap.servers, sasl.jaas.config and ca.crt. See docs/guides/connect.md.
apiVersion: odradek.dev/v1alpha1
kind: Connect
metadata:
  name: mirror
spec:
  clusterRef:
    name: demo
  replicas: 1
  secrets: [kafka]
  acls:
  - resource: {type: topic, name: "*"}
    operations: [Read, Write, Create, Alter, DescribeConfigs]
  - resource: {type: group, name: "*"}
    operations: [Read]
  config:
    # The workers store each second how far they have copied.
    offset.flush.interval.ms: 1000
    # They start sooner if they do not search all jars for connectors.
    plugin.discovery: service_load
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: mirror-records
spec:
  connectRef:
    name: mirror
  class: org.apache.kafka.connect.mirror.MirrorSourceConnector
  state: Running
  clientPrefixes: [target.cluster.]
  config:
    topics: .*
    topics.exclude: __.*
    source.cluster.alias: kafka
    target.cluster.alias: odradek
    source.cluster.bootstrap.servers: ${secret:/secrets/kafka:bootstrap.servers}
    source.cluster.security.protocol: SASL_SSL
    source.cluster.sasl.mechanism: SCRAM-SHA-512
    source.cluster.sasl.jaas.config: ${secret:/secrets/kafka:sasl.jaas.config}
    source.cluster.ssl.truststore.type: PEM
    source.cluster.ssl.truststore.certificates: ${secret:/secrets/kafka:ca.crt}
    key.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    value.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    header.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    # Topics keep their names. Without this line, orders would become kafka.orders.
    replication.policy.class: org.apache.kafka.connect.mirror.IdentityReplicationPolicy
    # Nothing is written to the cluster that is copied.
    offset-syncs.topic.location: target
    # Topics and Users own these.
    sync.topic.configs.enabled: false
    sync.topic.acls.enabled: false
    # The offsets of groups are translated exactly at the end of a partition, not with a difference of up to 100 records.
    offset.lag.max: 0
    refresh.topics.interval.seconds: 30
    heartbeats.replication.enabled: false
    # As many replicas as the Cluster has by default.
    replication.factor: -1
    offset-syncs.topic.replication.factor: -1
---
# Translates the offsets of groups. Keep the settings that both Connectors have equal.
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: mirror-groups
spec:
  connectRef:
    name: mirror
  class: org.apache.kafka.connect.mirror.MirrorCheckpointConnector
  state: Running
  clientPrefixes: [target.cluster.]
  config:
    topics: .*
    topics.exclude: __.*
    source.cluster.alias: kafka
    target.cluster.alias: odradek
    source.cluster.bootstrap.servers: ${secret:/secrets/kafka:bootstrap.servers}
    source.cluster.security.protocol: SASL_SSL
    source.cluster.sasl.mechanism: SCRAM-SHA-512
    source.cluster.sasl.jaas.config: ${secret:/secrets/kafka:sasl.jaas.config}
    source.cluster.ssl.truststore.type: PEM
    source.cluster.ssl.truststore.certificates: ${secret:/secrets/kafka:ca.crt}
    key.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    value.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    replication.policy.class: org.apache.kafka.connect.mirror.IdentityReplicationPolicy
    offset-syncs.topic.location: target
    groups: .*
    sync.group.offsets.enabled: true
    sync.group.offsets.interval.seconds: 2
    emit.checkpoints.interval.seconds: 2
    refresh.groups.interval.seconds: 30
    checkpoints.topic.replication.factor: -1
