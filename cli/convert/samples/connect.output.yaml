---
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: main
  namespace: events
spec:
  replicas: 1
  listeners:
    - name: scram
      port: 9093
      type: internal
      tls: true
      authentication:
        type: scram-sha-512
  authorization:
    type: simple
  storage:
    type: ephemeral
  deletionPolicy: Retain
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: etl-connect
  namespace: events
spec:
  clusterRef:
    name: main
  authentication:
    type: scram-sha-512
  authorization:
    type: simple
    acls:
      - resource:
          type: topic
          name: shop
          patternType: prefix
        operations:
          - Read
          - Write
      - resource:
          type: group
          name: connect-archive
        operations:
          - Read
---
apiVersion: odradek.dev/v1alpha1
kind: Connect
metadata:
  name: etl-workers
  namespace: events
spec:
  clusterRef:
    name: main
  groupId: etl
  replicas: 2
  config:
    value.converter.schemas.enable: false
  acls:
    - resource:
        type: topic
        name: shop
        patternType: prefix
      operations:
        - Read
        - Write
    - resource:
        type: group
        name: connect-archive
      operations:
        - Read
  listener: scram
  logging:
    level: warn
    loggers:
      - name: io.debezium
        level: debug
  plugins:
    - name: mysql
      artifacts:
        - url: "https://files.example.com/mysql.tar.gz"
          sha512: abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789
  resources:
    limits:
      memory: 3Gi
  secrets:
    - etl-workers-credentials
    - mysql-stores
    - mysql-strimzi-copy
  template:
    pod:
      env:
        - name: DATABASE_USER
          valueFrom:
            secretKeyRef:
              name: mysql-strimzi-copy
              key: user
      securityContext:
        runAsUser: 2000
  topics:
    configs: etl-configs
    offsets: etl-offsets
    status: etl-status
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: shop
  namespace: events
spec:
  connectRef:
    name: etl-workers
  config:
    database.hostname: "${secrets:other/mysql:host}"
    database.password: "${secret:/secrets/mysql-strimzi-copy:password}"
    database.port: 3306
    database.server.id: "${file:/secrets/mysql-stores/more.properties:id}"
    database.ssl.truststore: /secrets/mysql-stores/trust.p12
    database.ssl.truststore.password: "${secret:/secrets/mysql-stores:password}"
    database.user: "${secret:/secrets/mysql-strimzi-copy:user}"
    schema.history.internal.kafka.bootstrap.servers: "main-kafka-bootstrap:9093"
  autoRestart: true
  class: io.debezium.connector.mysql.MySqlConnector
  state: Stopped
  tasksMax: 1
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: archive
  namespace: events
spec:
  connectRef:
    name: etl-workers
  config:
    connection.password: "${secret:/secrets/etl-workers-credentials:archive.connection.password}"
    connection.uri: "${secret:/secrets/etl-workers-credentials:archive.connection.uri}"
    consumer.override.group.id: connect-archive
    file.name: "${topic}-${date:now:yyyyMMdd}"
    topics.regex: "shop.*"
  autoRestart: false
  class: com.example.ArchiveSink
  state: Stopped
  tasksMax: 4
---
apiVersion: odradek.dev/v1alpha1
kind: Connect
metadata:
  name: inbound
  namespace: events
spec:
  clusterRef:
    name: main
  groupId: inbound
  replicas: 3
  config:
    header.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    key.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    request.timeout.ms: 60000
    value.converter: org.apache.kafka.connect.converters.ByteArrayConverter
  listener: scram
  secrets:
    - east-ca-strimzi-copy
    - east-strimzi-copy
  topics:
    configs: mirrormaker2-cluster-configs
    offsets: mirrormaker2-cluster-offsets
    status: mirrormaker2-cluster-status
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: inbound-east-records
  namespace: events
spec:
  connectRef:
    name: inbound
  connectorName: "east->main.MirrorSourceConnector"
  config:
    replication.factor: -1
    source.cluster.alias: east
    source.cluster.bootstrap.servers: "east-kafka-bootstrap.kafka.svc:9093"
    source.cluster.sasl.jaas.config: "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"mirror\" password=\"${secret:/secrets/east-strimzi-copy:password}\";"
    source.cluster.sasl.mechanism: SCRAM-SHA-512
    source.cluster.security.protocol: SASL_SSL
    source.cluster.ssl.truststore.certificates: "${secret:/secrets/east-ca-strimzi-copy:ca.crt}"
    source.cluster.ssl.truststore.type: PEM
    target.cluster.alias: main
    target.cluster.request.timeout.ms: 60000
    topics: "shop.*"
  autoRestart: false
  class: org.apache.kafka.connect.mirror.MirrorSourceConnector
  clientPrefixes:
    - target.cluster.
  state: Stopped
  tasksMax: 2
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: inbound-east-groups
  namespace: events
spec:
  connectRef:
    name: inbound
  connectorName: "east->main.MirrorCheckpointConnector"
  config:
    source.cluster.alias: east
    source.cluster.bootstrap.servers: "east-kafka-bootstrap.kafka.svc:9093"
    source.cluster.sasl.jaas.config: "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"mirror\" password=\"${secret:/secrets/east-strimzi-copy:password}\";"
    source.cluster.sasl.mechanism: SCRAM-SHA-512
    source.cluster.security.protocol: SASL_SSL
    source.cluster.ssl.truststore.certificates: "${secret:/secrets/east-ca-strimzi-copy:ca.crt}"
    source.cluster.ssl.truststore.type: PEM
    target.cluster.alias: main
    target.cluster.request.timeout.ms: 60000
    topics: "shop.*"
  autoRestart: false
  class: org.apache.kafka.connect.mirror.MirrorCheckpointConnector
  clientPrefixes:
    - target.cluster.
  state: Stopped
