---
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: kafka-1st-cluster-f12fd5c42c
  namespace: kafka
spec:
  replicas: 1
  listeners:
    - name: listener0
      port: 9093
      type: internal
    - name: route
      port: 9092
      type: internal
      tls: true
      authentication:
        type: scram-sha-512
    - name: tokens
      port: 9094
      type: internal
      tls: true
      authentication:
        type: oauth
        oauth:
          jwksUri: "https://127.0.0.1:1/keys"
          issuer: "https://login.example"
          audience:
            - kafka
  authorization:
    type: simple
  config:
    log.retention.hours: 72
  storage:
    type: ephemeral
    volumes:
      - id: 0
        size: 2Gi
  clientsCa:
    generate: false
    secretName: kafka-1st-cluster-f12fd5c42c-strimzi-clients-ca
  deletionPolicy: Retain
  resources:
    limits:
      cpu: 500m
  template:
    service:
      metadata:
        labels:
          team: data
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: clicks
  namespace: kafka
spec:
  clusterRef:
    name: kafka-1st-cluster-f12fd5c42c
  partitions: 2
  deletionPolicy: Retain
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: tracker
  namespace: kafka
spec:
  clusterRef:
    name: kafka-1st-cluster-f12fd5c42c
  authentication:
    type: oauth
  authorization:
    type: simple
    acls:
      - resource:
          type: topic
          name: clicks
        operations:
          - Write
          - Describe
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: viewer
  namespace: kafka
spec:
  clusterRef:
    name: kafka-1st-cluster-f12fd5c42c
  authentication:
    type: scram-sha-512
  paused: true
