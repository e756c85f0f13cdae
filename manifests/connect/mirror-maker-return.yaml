# SPDX-License-Identifier: Apache-2.0
# The other direction, on the workers of mirror-maker.yaml, which explains the settings. The Connectors are stopped, since their
# position has to be set first. See docs/guides/mirror-maker.md.
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: return-records
spec:
  connectRef:
    name: mirror
  class: org.apache.kafka.connect.mirror.MirrorSourceConnector
  state: Stopped
  clientPrefixes: [source.cluster.]
  config:
    topics: orders
    source.cluster.alias: odradek
    target.cluster.alias: kafka
    target.cluster.bootstrap.servers: ${secret:/secrets/kafka:bootstrap.servers}
    target.cluster.security.protocol: SASL_SSL
    target.cluster.sasl.mechanism: SCRAM-SHA-512
    target.cluster.sasl.jaas.config: ${secret:/secrets/kafka:sasl.jaas.config}
    target.cluster.ssl.truststore.type: PEM
    target.cluster.ssl.truststore.certificates: ${secret:/secrets/kafka:ca.crt}
    # Without these, the worker writes the records to its own Cluster.
    producer.override.bootstrap.servers: ${secret:/secrets/kafka:bootstrap.servers}
    producer.override.security.protocol: SASL_SSL
    producer.override.sasl.mechanism: SCRAM-SHA-512
    producer.override.sasl.jaas.config: ${secret:/secrets/kafka:sasl.jaas.config}
    producer.override.ssl.truststore.type: PEM
    producer.override.ssl.truststore.certificates: ${secret:/secrets/kafka:ca.crt}
    key.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    value.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    header.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    replication.policy.class: org.apache.kafka.connect.mirror.IdentityReplicationPolicy
    offset-syncs.topic.location: target
    sync.topic.configs.enabled: false
    sync.topic.acls.enabled: false
    offset.lag.max: 0
    refresh.topics.interval.seconds: 30
    heartbeats.replication.enabled: false
    replication.factor: -1
    offset-syncs.topic.replication.factor: -1
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: return-groups
spec:
  connectRef:
    name: mirror
  class: org.apache.kafka.connect.mirror.MirrorCheckpointConnector
  state: Stopped
  clientPrefixes: [source.cluster.]
  config:
    topics: orders
    source.cluster.alias: odradek
    target.cluster.alias: kafka
    target.cluster.bootstrap.servers: ${secret:/secrets/kafka:bootstrap.servers}
    target.cluster.security.protocol: SASL_SSL
    target.cluster.sasl.mechanism: SCRAM-SHA-512
    target.cluster.sasl.jaas.config: ${secret:/secrets/kafka:sasl.jaas.config}
    target.cluster.ssl.truststore.type: PEM
    target.cluster.ssl.truststore.certificates: ${secret:/secrets/kafka:ca.crt}
    producer.override.bootstrap.servers: ${secret:/secrets/kafka:bootstrap.servers}
    producer.override.security.protocol: SASL_SSL
    producer.override.sasl.mechanism: SCRAM-SHA-512
    producer.override.sasl.jaas.config: ${secret:/secrets/kafka:sasl.jaas.config}
    producer.override.ssl.truststore.type: PEM
    producer.override.ssl.truststore.certificates: ${secret:/secrets/kafka:ca.crt}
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
