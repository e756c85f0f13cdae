---
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: archive
  namespace: events
spec:
  replicas: 1
  listeners:
    - name: plain
      port: 9092
      type: internal
  storage:
    type: persistent-claim
    volumes:
      - id: 0
        size: 100Gi
  bucket:
    url: "s3://records/kafka/odradek"
    credentialsSecret: archive-bucket
    endpoint: "https://minio.example.com:9000"
    region: eu-central-1
  deletionPolicy: Retain
  template:
    serviceAccount:
      metadata:
        annotations:
          example.com/role: archive
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: clicks
  namespace: events
spec:
  clusterRef:
    name: archive
  partitions: 3
  config:
    local.retention.ms: 3600000
    remote.storage.enable: true
    retention.ms: -1
  deletionPolicy: Retain
