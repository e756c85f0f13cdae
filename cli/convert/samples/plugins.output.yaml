---
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: events
spec:
  replicas: 1
  listeners:
    - name: strimzi
      port: 9093
      type: internal
      tls: true
      authentication:
        type: oauth
        oauth:
          jwksUri: "https://127.0.0.1:1/keys"
          issuer: "https://login.example"
          audience:
            - replace-with-the-audience-of-your-tokens
          userNameClaim: email
    - name: kafka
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
            - events
    - name: mutual
      port: 9100
      type: internal
      tls: true
      authentication:
        type: tls
  authorization:
    type: simple
    superUsers:
      - root
  storage:
    type: ephemeral
  clientsCa:
    generate: false
    secretName: events-strimzi-clients-ca
  clusterCa:
    generate: false
    secretName: events-strimzi-cluster-ca
  deletionPolicy: Retain
  paused: true
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: partner
spec:
  clusterRef:
    name: events
  authentication:
    type: tls
  authorization:
    type: simple
    acls:
      - resource:
          type: topic
          name: offers
        operations:
          - Read
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: intern
spec:
  clusterRef:
    name: events
  authentication:
    type: oauth
