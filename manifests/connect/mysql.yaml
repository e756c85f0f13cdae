# SPDX-License-Identifier: Apache-2.0
# Copies the MySQL table shop.orders into a topic of the Cluster demo, and from there into the database reports. It needs the
# Secret mysql with a password, and your Maven repository. See docs/guides/connect.md.
apiVersion: odradek.dev/v1alpha1
kind: Connect
metadata:
  name: etl
spec:
  clusterRef:
    name: demo
  replicas: 2
  mavenRepository: https://maven.example.com/releases
  plugins:
  - name: mysql
    artifacts:
    - maven: io.debezium:debezium-connector-mysql:3.5.0.Final:tar.gz:plugin
      sha256: 6a1f0aaa98797b68273e74a96bf99bfdf427c01a02b1fb42a9edc3e8c337e321
  - name: jdbc
    artifacts:
    - maven: io.debezium:debezium-connector-jdbc:3.5.0.Final:tar.gz:plugin
      sha256: 8547b496548cab71cc0029edd96ddd666e667e2d649fd0770a28b5c3bb9e26dd
  secrets: [mysql]
  acls:
  - resource: {type: topic, name: mysql., patternType: prefix}
    operations: [Read, Write, Create, DescribeConfigs]
  - resource: {type: group, name: mysql-schemahistory}
    operations: [Read]
  config:
    # Workers start sooner if they do not search all jars. Remove this for plugins from before Kafka 3.6.
    plugin.discovery: service_load
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: mysql.shop.orders
spec:
  clusterRef:
    name: demo
  partitions: 3
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: shop
spec:
  connectRef:
    name: etl
  class: io.debezium.connector.mysql.MySqlConnector
  # Debezium stores the definitions of tables with Kafka clients of its own.
  clientPrefixes: [schema.history.internal.producer., schema.history.internal.consumer.]
  config:
    database.hostname: mysql
    database.port: 3306
    database.user: debezium
    database.password: ${secret:/secrets/mysql:password}
    # Must differ from the ids of the server and of its other replicas.
    database.server.id: 5400
    database.include.list: shop
    table.include.list: shop.orders
    topic.prefix: mysql
    include.schema.changes: false
    schema.history.internal.kafka.topic: mysql.history
    schema.history.internal.kafka.bootstrap.servers: ${secret:/secrets/etl-connect:bootstrap-servers}
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: reports
spec:
  connectRef:
    name: etl
  class: io.debezium.connector.jdbc.JdbcSinkConnector
  config:
    topics: mysql.shop.orders
    # Without the option, the sink takes a table of this name in any database of the server for its own.
    connection.url: jdbc:mysql://mysql:3306/reports?nullDatabaseMeansCurrent=true
    connection.username: debezium
    connection.password: ${secret:/secrets/mysql:password}
    collection.name.format: orders
    # Creates the table, and adds new columns.
    schema.evolution: basic
    # After a crash some changes arrive again. With these settings the table still ends equal.
    insert.mode: upsert
    primary.key.mode: record_key
    delete.enabled: true
