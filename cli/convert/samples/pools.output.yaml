---
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: shop
  namespace: events
  labels:
    team: platform
  annotations:
    argocd.argoproj.io/sync-wave: "1"
spec:
  replicas: 3
  listeners:
    - name: plain
      port: 9092
      type: internal
      authentication:
        type: scram-sha-512
    - name: mutual
      port: 9093
      type: internal
      tls: true
      authentication:
        type: tls
      configuration:
        bootstrap:
          alternativeNames:
            - kafka.shop.example
      networkPolicyPeers:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: kafka
          podSelector:
            matchLabels:
              app: billing
        - namespaceSelector: {}
          podSelector:
            matchExpressions:
              - key: kafka-client
                operator: In
                values:
                  - "yes"
        - ipBlock:
            cidr: "10.0.0.0/8"
            except:
              - "10.9.0.0/16"
    - name: public
      port: 9094
      type: loadbalancer
      tls: true
      authentication:
        type: scram-sha-512
      configuration:
        advertisedHostTemplate: "b{nodeId}.eu3.example.com"
        bootstrap:
          annotations:
            example.com/internal: "true"
            example.com/name: bootstrap
        brokerCertChainAndKey:
          secretName: shop-strimzi-shop-public
          certificate: chain.pem
          key: key.pem
        brokers:
          - broker: 0
            annotations:
              example.com/zone: a
        class: example.com/balancer
        loadBalancerSourceRanges:
          - "203.0.113.0/24"
        perBrokerAnnotationsTemplate:
          example.com/internal: "true"
          example.com/name: "broker-{nodeId}"
    - name: nodes
      port: 9095
      type: nodeport
      tls: true
      configuration:
        advertisedHostTemplate: "node-{nodeId}.example.com"
        bootstrap:
          annotations:
            example.com/internal: "true"
          nodePort: 32100
        brokers:
          - broker: 0
            nodePort: 32101
        perBrokerAnnotationsTemplate:
          example.com/internal: "true"
  authorization:
    type: simple
    superUsers:
      - CN=auditor
  config:
    auto.create.topics.enable: "false"
    default.replication.factor: 3
    min.insync.replicas: 2
  storage:
    type: persistent-claim
    volumes:
      - id: 0
        size: 1524Gi
        class: fast
  clientsCa:
    generate: false
    secretName: shop-strimzi-clients-ca
  clusterCa:
    generate: false
    secretName: shop-strimzi-cluster-ca
    validityDays: 730
    renewalDays: 60
  deletionPolicy: Retain
  logging:
    level: warn
  maintenance:
    timeZone: UTC
    windows:
      - days:
          - Sunday
        end: "02:00"
        start: "00:00"
  rack:
    topologyKey: topology.kubernetes.io/zone
  rebalance:
    onScale: false
  resources:
    requests:
      cpu: 2
      memory: 8Gi
    limits:
      memory: 8Gi
  template:
    persistentVolumeClaim:
      metadata:
        labels:
          backup: daily
    pod:
      metadata:
        labels:
          team: platform
        annotations:
          example.com/scrape: "true"
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: pool
                    operator: In
                    values:
                      - kafka
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchExpressions:
                  - key: odradek.dev/cluster
                    operator: In
                    values:
                      - shop
              topologyKey: kubernetes.io/hostname
      imagePullSecrets:
        - name: registry
      priorityClassName: high
      securityContext:
        fsGroup: 1001
        runAsUser: 1001
      tolerations:
        - key: dedicated
          operator: Equal
          value: kafka
          effect: NoSchedule
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              odradek.dev/cluster: shop
          maxSkew: 1
          topologyKey: example.com/row
          whenUnsatisfiable: ScheduleAnyway
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: orders
  namespace: events
spec:
  clusterRef:
    name: shop
  topicName: Orders_v1
  partitions: 6
  replicas: 3
  config:
    cleanup.policy: "compact,delete"
    retention.ms: 604800000
  deletionPolicy: Retain
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: billing
  namespace: events
spec:
  clusterRef:
    name: shop
  authentication:
    type: scram-sha-512
    password:
      secretKeyRef:
        name: billing-strimzi-password
        key: password
  authorization:
    type: simple
    acls:
      - resource:
          type: topic
          name: Orders_
          patternType: prefix
        operations:
          - Read
          - Describe
      - resource:
          type: group
          name: billing
        operations:
          - Read
      - resource:
          type: transactionalId
          name: billing
        operations:
          - Write
        host: "10.1.2.3"
      - resource:
          type: cluster
        operations:
          - IdempotentWrite
          - Describe
      - type: deny
        resource:
          type: topic
          name: Orders_private
        operations:
          - All
  quotas:
    consumerByteRate: 2097152
    controllerMutationRate: 0.5
    producerByteRate: 1048576
  template:
    secret:
      metadata:
        labels:
          app: billing
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: reports
  namespace: events
spec:
  clusterRef:
    name: shop
  authentication:
    type: scram-sha-512
    password:
      secretKeyRef:
        name: reports-strimzi-password
        key: password
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: admin
  namespace: events
spec:
  clusterRef:
    name: shop
  authentication:
    type: tls
    validityDays: 90
    renewalDays: 20
  authorization:
    type: simple
    acls:
      - resource:
          type: topic
          name: "*"
        operations:
          - All
      - resource:
          type: group
          name: "*"
        operations:
          - All
      - resource:
          type: transactionalId
          name: "*"
        operations:
          - All
      - resource:
          type: cluster
        operations:
          - All
