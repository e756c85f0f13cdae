# odradek convert --new-credentials
# A cluster with ZooKeeper, as `kubectl get --output yaml` prints it.
apiVersion: v1
kind: List
metadata: {resourceVersion: ""}
items:
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: Kafka
    metadata:
      name: 1st.cluster
      namespace: kafka
      uid: 6f1c7a52-0d0e-4c59-8d53-0d6d8d1f7a10
      generation: 7
      resourceVersion: "4711"
      creationTimestamp: "2023-05-01T08:00:00Z"
      managedFields: [{manager: kubectl, fieldsV1: {"f:spec": {}}}]
      annotations:
        kubectl.kubernetes.io/last-applied-configuration: '{"apiVersion": "v1beta2", "password": "hunter2"}'
    spec:
      kafka:
        replicas: 1
        listeners:
          - {name: 1plain, port: 9404, type: internal, tls: false}
          - name: route
            port: 9092
            type: route
            tls: true
            authentication: {type: scram-sha-512}
            configuration: {bootstrap: {host: kafka.apps.example}}
          - name: tokens
            port: 9094
            type: internal
            tls: true
            authentication:
              type: oauth
              validIssuerUri: https://login.example
              jwksEndpointUri: https://127.0.0.1:1/keys
              checkAudience: true
              clientId: kafka
              userNameClaim: sub
              jwksRefreshSeconds: 300
        authorization: {type: simple}
        config: {inter.broker.protocol.version: "3.6", log.retention.hours: 72}
        resources: {limits: {cpu: 500m}}
        storage: {type: ephemeral, sizeLimit: 2Gi}
        logging: {type: external, valueFrom: {configMapKeyRef: {name: logs, key: log4j.properties}}}
        template:
          bootstrapService: {metadata: {labels: {team: data}}}
          brokersService: {metadata: {labels: {team: data}}}
          pod:
            topologySpreadConstraints:
              - {maxSkew: 1, topologyKey: zone, labelSelector: {matchLabels: {strimzi.io/component-type: zookeeper}}}
      zookeeper: {replicas: 3, storage: {type: ephemeral}}
      clientsCa: {generateCertificateAuthority: false}
    status: {clusterId: abc, conditions: [{type: Ready, status: "True"}]}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaTopic
    metadata:
      name: clicks
      namespace: kafka
      labels: {strimzi.io/cluster: 1st.cluster}
      finalizers: [strimzi.io/topic-operator]
    spec: {topicName: clicks, partitions: 2, replicas: 3, config: {}}
    status: {topicName: clicks}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaTopic
    metadata: {name: clicks-again, namespace: kafka, labels: {strimzi.io/cluster: 1st.cluster}}
    spec: {topicName: clicks}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaTopic
    metadata: {name: consumer-offsets---84e7, namespace: kafka, labels: {strimzi.io/cluster: 1st.cluster}}
    spec: {topicName: __consumer_offsets, partitions: 50}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaTopic
    metadata:
      name: unmanaged
      namespace: kafka
      labels: {strimzi.io/cluster: 1st.cluster}
      annotations: {strimzi.io/managed: "false"}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaUser
    metadata: {name: tracker, namespace: kafka, labels: {strimzi.io/cluster: 1st.cluster}}
    spec:
      authorization:
        type: simple
        acls:
          - {resource: {type: topic, name: clicks}, operation: Write}
          - {resource: {type: topic, name: clicks}, operation: Describe}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaUser
    metadata:
      name: viewer
      namespace: kafka
      labels: {strimzi.io/cluster: 1st.cluster}
      annotations: {strimzi.io/pause-reconciliation: "true"}
    spec: {authentication: {type: scram-sha-512}}
