# SPDX-License-Identifier: Apache-2.0
# The files that a team keeps in Git. The scenario fills in the words in capitals, and changes nothing after a loss.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: shop
spec:
  replicas: 3
  listeners:
  - {name: tls, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}
  authorization: {type: simple}
  storage:
    type: persistent-claim
    volumes: [{id: 0, size: 1Gi}]
  schemaRegistry: {replicas: 1}
  config:
    remote.log.snapshot.interval.ms: 20000
    remote.log.manager.task.interval.ms: 200
    remote.log.probe.interval.ms: 3000
    group.initial.rebalance.delay.ms: 0
    offsets.topic.num.partitions: 3
    transaction.state.log.num.partitions: 3
    share.coordinator.state.topic.num.partitions: 3
  bucket:
    url: STORE_URL
    endpoint: STORE_ENDPOINT
    credentialsSecret: bucket
  backup:
    restore: Automatic
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: orders
spec:
  clusterRef: {name: shop}
  partitions: 3
  config: {remote.storage.enable: true, retention.ms: 86400000}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: counts
spec:
  clusterRef: {name: shop}
  partitions: 3
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: jobs
spec:
  clusterRef: {name: shop}
  partitions: 3
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: prices
spec:
  clusterRef: {name: shop}
  partitions: 1
---
apiVersion: odradek.dev/v1alpha1
kind: Group
metadata:
  name: workers
spec:
  clusterRef: {name: shop}
  queueTopics: [jobs]
  config: {share.auto.offset.reset: earliest}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: producer
spec:
  clusterRef: {name: shop}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: orders}, operations: [Read, Write]}
    - {resource: {type: topic, name: jobs}, operations: [Write]}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: counter
spec:
  clusterRef: {name: shop}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: orders}, operations: [Read]}
    - {resource: {type: topic, name: counts}, operations: [Write]}
    - {resource: {type: topic, name: counter-, patternType: prefix}, operations: [All]}
    - {resource: {type: group, name: counter}, operations: [Read]}
    - {resource: {type: transactionalId, name: counter-, patternType: prefix}, operations: [Write]}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: worker
spec:
  clusterRef: {name: shop}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: jobs}, operations: [Read]}
    - {resource: {type: group, name: workers}, operations: [Read, DescribeConfigs]}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: auditor
spec:
  clusterRef: {name: shop}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: "*"}, operations: [Read]}
---
apiVersion: odradek.dev/v1alpha1
kind: Connect
metadata:
  name: etl
spec:
  clusterRef: {name: shop}
  replicas: 1
  plugins:
  - name: file
    artifacts: [{url: "PLUGIN_URL", sha256: "PLUGIN_SHA256"}]
  secrets: [prices]
  acls:
  - {resource: {type: topic, name: jobs}, operations: [Read]}
  - {resource: {type: topic, name: prices}, operations: [Write]}
  logging: {level: warn}
  config:
    plugin.discovery: service_load
    offset.flush.interval.ms: 1000
    offset.storage.partitions: 1
    status.storage.partitions: 1
    key.converter: org.apache.kafka.connect.storage.StringConverter
    value.converter: org.apache.kafka.connect.storage.StringConverter
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: jobs
spec:
  connectRef: {name: etl}
  class: org.apache.kafka.connect.file.FileStreamSinkConnector
  # Without a file, the sink writes to the log of the worker's pod.
  config: {topics: jobs}
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: prices
spec:
  connectRef: {name: etl}
  class: org.apache.kafka.connect.file.FileStreamSourceConnector
  config: {topic: prices, file: /secrets/prices/lines}
