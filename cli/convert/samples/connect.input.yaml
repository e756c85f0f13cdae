# odradek convert --namespace events --new-credentials
apiVersion: kafka.strimzi.io/v1beta2
kind: Kafka
metadata: {name: main, namespace: kafka}
spec:
  kafka:
    replicas: 1
    storage: {type: ephemeral}
    listeners: [{name: scram, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}]
    authorization: {type: simple}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: etl-connect, namespace: kafka, labels: {strimzi.io/cluster: main}}
spec:
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: shop, patternType: prefix}, operations: [Read, Write]}
    - {resource: {type: group, name: connect-archive}, operations: [Read]}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaConnect
metadata: {name: etl, namespace: kafka, annotations: {strimzi.io/use-connector-resources: "true"}}
spec:
  replicas: 2
  bootstrapServers: main-kafka-bootstrap:9093
  groupId: etl
  configStorageTopic: etl-configs
  offsetStorageTopic: etl-offsets
  statusStorageTopic: etl-status
  authentication: {type: scram-sha-512, username: etl-connect, passwordSecret: {secretName: etl-connect, password: password}}
  config:
    config.providers: secrets, file
    config.providers.secrets.class: io.strimzi.kafka.KubernetesSecretConfigProvider
    config.providers.file.class: org.apache.kafka.common.config.provider.FileConfigProvider
    value.converter.schemas.enable: false
    rest.extension.classes: example.Extension
  resources: {limits: {memory: 3Gi}}
  tracing: {type: opentelemetry}
  logging:
    type: inline
    loggers: {rootLogger.level: WARN, logger.cdc.name: io.debezium, logger.cdc.level: DEBUG}
  build:
    output: {type: docker, image: registry.example.com/etl}
    plugins:
    - name: mysql
      artifacts:
      - type: tgz
        url: https://files.example.com/mysql.tar.gz
        sha512sum: abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789
      - {type: jar, url: "https://files.example.com/driver.jar"}
      - {type: zip, url: "https://etl:hunter2@files.example.com/private.zip"}
    - name: archive
      artifacts: [{type: maven, group: com.example, artifact: archive, version: 1.0.0}]
  template:
    pod:
      securityContext: {runAsUser: 2000}
      volumes: [{name: stores, secret: {secretName: mysql-stores}}]
    connectContainer:
      volumeMounts: [{name: stores, mountPath: /mnt/stores}]
      env:
      - {name: DATABASE_USER, valueFrom: {secretKeyRef: {name: mysql, key: user}}}
      - {name: LICENCE, value: hunter2}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaConnector
metadata: {name: shop, namespace: kafka, labels: {strimzi.io/cluster: etl}}
spec:
  class: io.debezium.connector.mysql.MySqlConnector
  autoRestart: {maxRestarts: 5}
  config:
    tasks.max: "1"
    database.port: 3306
    database.user: ${strimzienv:DATABASE_USER}
    database.password: ${secrets:kafka/mysql:password}
    database.hostname: ${secrets:other/mysql:host}
    database.ssl.truststore: /mnt/stores/trust.p12
    database.ssl.truststore.password: ${strimzidir:/mnt/stores:password}
    database.server.id: ${file:/mnt/stores/more.properties:id}
    schema.history.internal.kafka.bootstrap.servers: main-kafka-bootstrap:9093
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnector
metadata: {name: archive, namespace: kafka, labels: {strimzi.io/cluster: etl}}
spec:
  class: com.example.ArchiveSink
  tasksMax: 4
  pause: true
  config:
    name: archive
    topics.regex: shop.*
    file.name: ${topic}-${date:now:yyyyMMdd}
    connection.password: hunter2
    connection.uri: mongodb://archive:hunter2@mongo/shop
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaMirrorMaker2
metadata: {name: inbound, namespace: kafka}
spec:
  connectCluster: main
  clusters:
  - {alias: main, bootstrapServers: "main-kafka-bootstrap.kafka.svc:9093", config: {group.id: inbound, request.timeout.ms: 60000}}
  - alias: east
    bootstrapServers: east-kafka-bootstrap:9093
    tls: {trustedCertificates: [{secretName: east-ca, certificate: ca.crt}]}
    authentication: {type: scram-sha-512, username: mirror, passwordSecret: {secretName: east, password: password}}
  mirrors:
  - sourceCluster: east
    targetCluster: main
    topicsPattern: shop.*
    sourceConnector: {tasksMax: 2, config: {replication.factor: -1}}
    checkpointConnector: {}
  - {sourceCluster: main, targetCluster: east, sourceConnector: {}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaMirrorMaker2
metadata: {name: backup, namespace: kafka}
spec:
  target: {alias: west, bootstrapServers: "west.example.com:9093"}
  mirrors: [{source: {alias: main, bootstrapServers: "main-kafka-bootstrap:9093"}, sourceConnector: {}}]
