# odradek convert --namespace events
# A cluster that keeps older records in S3, with Aiven's plugin.
apiVersion: kafka.strimzi.io/v1beta2
kind: Kafka
metadata: {name: archive, namespace: kafka}
spec:
  kafka:
    replicas: 1
    listeners: [{name: plain, port: 9092, type: internal, tls: false}]
    storage: {type: persistent-claim, size: 100Gi}
    tieredStorage:
      type: custom
      remoteStorageManager:
        className: io.aiven.kafka.tieredstorage.RemoteStorageManager
        classPath: /opt/kafka/plugins/tiered-storage/*
        config:
          chunk.size: "4194304"
          compression.enabled: "true"
          key.prefix: kafka/
          storage.backend.class: io.aiven.kafka.tieredstorage.storage.s3.S3Storage
          storage.s3.bucket.name: records
          storage.s3.endpoint.url: https://minio.example.com:9000
          storage.s3.path.style.access.enabled: "true"
          storage.s3.region: eu-central-1
          storage.aws.access.key.id: kafka
          storage.aws.secret.access.key: hunter2
    template:
      serviceAccount: {metadata: {annotations: {example.com/role: archive}}}
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaTopic
metadata: {name: clicks, namespace: kafka, labels: {strimzi.io/cluster: archive}}
spec:
  partitions: 3
  config: {remote.storage.enable: true, local.retention.ms: 3600000, retention.ms: -1}
