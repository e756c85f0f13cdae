# odradek convert --namespace events
# A cluster with node pools, all of whose protection can be converted.
apiVersion: kafka.strimzi.io/v1
kind: Kafka
metadata:
  name: shop
  namespace: kafka
  labels: {team: platform, app.kubernetes.io/instance: kafka-prod}
  annotations: {argocd.argoproj.io/sync-wave: "1"}
spec:
  kafka:
    version: 4.3.1
    metadataVersion: 4.3-IV0
    listeners:
      - {name: plain, port: 9092, type: internal, tls: false, authentication: {type: scram-sha-512}}
      - name: mutual
        port: 9093
        type: internal
        tls: true
        authentication: {type: tls}
        configuration:
          bootstrap: {alternativeNames: [kafka.shop.example]}
        networkPolicyPeers:
          - podSelector: {matchLabels: {app: billing}}
          - namespaceSelector: {}
            podSelector:
              matchExpressions: [{key: kafka-client, operator: In, values: ["yes"]}]
          - ipBlock: {cidr: 10.0.0.0/8, except: [10.9.0.0/16]}
      - name: public
        port: 9094
        type: loadbalancer
        tls: true
        authentication: {type: scram-sha-512}
        configuration:
          class: example.com/balancer
          loadBalancerSourceRanges: [203.0.113.0/24]
          brokerCertChainAndKey: {secretName: shop-public, certificate: chain.pem, key: key.pem}
          perBrokerAnnotationsTemplate: {example.com/name: "broker-{nodeId}"}
          externalTrafficPolicy: Local
          maxConnections: 1000
          bootstrap: {annotations: {example.com/name: bootstrap}, loadBalancerIP: 203.0.113.9}
          brokers:
            - {broker: 3, advertisedHost: b3.eu3.example.com, annotations: {example.com/zone: a}}
            - {broker: 4, advertisedHost: b4.eu3.example.com}
            - {broker: 10, advertisedHost: b10.eu3.example.com}
      - name: nodes
        port: 9095
        type: nodeport
        tls: true
        configuration:
          advertisedHostTemplate: node-{nodeId}.example.com
          preferredNodePortAddressType: ExternalIP
          bootstrap: {nodePort: 32100}
          brokers: [{broker: 0, nodePort: 32101}, {broker: 7, nodePort: 32107}]
    authorization: {type: simple, superUsers: [CN=admin, CN=auditor]}
    config:
      default.replication.factor: 3
      min.insync.replicas: 2
      auto.create.topics.enable: "false"
      replica.selector.class: org.apache.kafka.common.replica.RackAwareReplicaSelector
      num.partitions: many
    rack: {type: topology-label, topologyKey: topology.kubernetes.io/zone}
    brokerRackInitImage: example.com/init:1
    quotas: {type: kafka, producerByteRate: 1000000}
    livenessProbe: {timeoutSeconds: 5}
    jmxOptions: {}
    metricsConfig: {type: strimziMetricsReporter}
    logging:
      type: inline
      loggers: {rootLogger.level: WARN, logger.authorizer.level: DEBUG}
    tieredStorage: {type: custom, remoteStorageManager: {config: {secret.key: hunter2}}}
    template:
      pod:
        metadata: {labels: {team: platform}, annotations: {example.com/scrape: "true"}}
        priorityClassName: high
        imagePullSecrets: [{name: registry}]
        tolerations: [{key: dedicated, operator: Equal, value: kafka, effect: NoSchedule}]
        securityContext: {runAsUser: 1001, fsGroup: 1001}
        terminationGracePeriodSeconds: 120
        affinity:
          nodeAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: In, values: [kafka]}]}]
          podAntiAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              - topologyKey: kubernetes.io/hostname
                labelSelector: {matchExpressions: [{key: strimzi.io/name, operator: In, values: [shop-kafka]}]}
        topologySpreadConstraints:
          - maxSkew: 1
            topologyKey: example.com/row
            whenUnsatisfiable: ScheduleAnyway
            labelSelector: {matchLabels: {strimzi.io/cluster: shop}}
        volumes: [{name: plugins, emptyDir: {}}]
      kafkaContainer:
        env: [{name: TOKEN, value: hunter2}]
        volumeMounts: [{name: plugins, mountPath: /mnt/plugins}]
      bootstrapService: {metadata: {labels: {role: bootstrap}}, ipFamilyPolicy: PreferDualStack}
      externalBootstrapService: {metadata: {annotations: {example.com/internal: "true"}}}
      perPodService: {metadata: {annotations: {example.com/internal: "true"}}}
      persistentVolumeClaim: {metadata: {labels: {backup: daily}}}
      podDisruptionBudget: {maxUnavailable: 0}
      podSet: {metadata: {labels: {team: platform}}}
  clusterCa: {validityDays: 730, renewalDays: 60, certificateExpirationPolicy: renew-certificate}
  entityOperator: {topicOperator: {watchedNamespace: topics}, userOperator: {secretPrefix: kafka-}}
  cruiseControl: {autoRebalance: [{mode: remove-brokers}]}
  kafkaExporter: {}
  maintenanceTimeWindows: ["* * 0-1 ? * SUN", "* * 3 1 * ?"]
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaNodePool
metadata: {name: controllers, namespace: kafka, labels: {strimzi.io/cluster: shop}}
spec: {replicas: 3, roles: [controller], storage: {type: persistent-claim, size: 10Gi}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaNodePool
metadata:
  name: small
  namespace: kafka
  labels: {strimzi.io/cluster: shop}
  annotations: {strimzi.io/next-node-ids: "[10-19]"}
spec:
  replicas: 1
  roles: [broker]
  resources: {requests: {memory: 4Gi}}
  storage: {type: persistent-claim, size: 100Gi, class: slow, selector: {disk: old}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaNodePool
metadata: {name: large, namespace: kafka, labels: {strimzi.io/cluster: shop}}
spec:
  replicas: 2
  roles: [broker]
  resources: {requests: {cpu: 2, memory: 8Gi}, limits: {memory: 8Gi}}
  jvmOptions: {-Xmx: 4g}
  storage:
    type: jbod
    volumes:
      - {id: 0, type: persistent-claim, size: 1Ti, class: fast, kraftMetadata: shared, deleteClaim: true}
      - {id: 1, type: persistent-claim, size: 500Gi, class: fast, volumeAttributesClass: gold, deleteClaim: false}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata: {name: orders, namespace: topics, labels: {strimzi.io/cluster: shop}}
spec:
  topicName: Orders_v1
  partitions: 6
  replicas: 3
  config: {retention.ms: 604800000, cleanup.policy: "compact,delete", remote.storage.enable: true, no.such: 1}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: billing, namespace: kafka, labels: {strimzi.io/cluster: shop}}
spec:
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - {resource: {type: topic, name: Orders_, patternType: prefix}, operations: [Read, Describe], host: "*"}
      - {resource: {type: group, name: billing, patternType: literal}, operations: [Read, Create]}
      - {resource: {type: transactionalId, name: billing}, operations: [Write], host: 10.1.2.3}
      - {resource: {type: cluster, patternType: literal}, operations: [IdempotentWrite, Read]}
      - {type: deny, resource: {type: topic, name: Orders_private}, operations: [All]}
  quotas: {producerByteRate: 1048576, consumerByteRate: 2097152, requestPercentage: 50, controllerMutationRate: 0.5}
  template: {secret: {metadata: {labels: {app: billing}}}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: reports, namespace: kafka, labels: {strimzi.io/cluster: shop}}
spec:
  authentication:
    type: scram-sha-512
    password: {valueFrom: {secretKeyRef: {name: passwords, key: reports}}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: admin, namespace: kafka, labels: {strimzi.io/cluster: shop}}
spec:
  authentication: {type: tls, validityDays: 90, renewalDays: 20}
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaMirrorMaker
metadata: {name: mirror, namespace: kafka}
spec: {producer: {bootstrapServers: "shop-kafka-bootstrap:9093"}}
---
apiVersion: v1
kind: Secret
metadata: {name: passwords, namespace: kafka}
stringData: {reports: hunter2}
