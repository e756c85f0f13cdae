# SPDX-License-Identifier: Apache-2.0
# Each field of all kinds, with values that a program might rewrite: false, empty objects, quantities that are not
# canonical, and lists that are not sorted. Passwords and certificates exclude each other, so there are two Users.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: all
spec:
  version: 0.1.0
  image: registry.example.com/odradek-broker:0.1.0
  replicas: 2
  decommission: [7, 5]
  deletionPolicy: Delete
  paused: false
  hostSpread: Preferred
  rack: {topologyKey: example.com/zone, zones: [b, a]}
  rollout: {paused: false}
  maintenance: {timeZone: Europe/Berlin, windows: [{days: [Sunday, Saturday], start: "22:00", end: "04:00"}]}
  rebalance: {onScale: false, onLoad: Replicas, onFullVolume: false, paused: false, throttleBytesPerSec: 10000000}
  config: {log.retention.ms: 604800000, log.cleaner.min.cleanable.ratio: 0.5, auto.create.topics.enable: false, num.partitions: "3"}
  logging:
    level: info
    loggers: [{name: odradek_replication_tasks, level: debug}, {name: odradek_net, level: warn}]
  clientMetrics: {intervalSeconds: 60, otlpEndpoint: "http://collector.monitoring.svc:4318"}
  resources: &resources
    requests: {cpu: "0.5", memory: 1024Mi}
    limits: {cpu: 2, memory: 1.5Gi}
  storage:
    type: persistent-claim
    onScaleIn: Retain
    autoGrow: {maxSize: 2048Mi}
    volumes: [{id: 0, size: 1024Mi, class: fast}]
  bucket:
    url: s3://records/kafka/
    endpoint: https://minio.example.com:9000
    region: eu-central-1
    addressingStyle: virtual-hosted
    checksum: sha256
    kmsKeyId: alias/records
    credentialsSecret: bucket
    caSecret: company-ca
    proxy: http://proxy.example.com:3128
  backup: {restore: Automatic, ignore: [b, a], historyHours: 48, dailyHistoryDays: 30}
  restoreFrom:
    url: s3://former/kafka/
    clusterId: Fb3pXaYpTjOBkB1mPZ0u8g
    snapshot: 7
    newest: true
    acceptLoss: true
    endpoint: https://former.example.com:9000
    region: eu-west-1
    addressingStyle: path
    credentialsSecret: former-bucket
  authorization: {type: simple, superUsers: [root, admin]}
  audit: {level: Changes, topic: true}
  access:
  - namespaces: {from: Names, names: [team-b, team-a]}
    prefixes: {topics: [a-], groups: [a-], transactionalIds: [a-], users: [a-]}
    teams: [payments, /billing]
    limits: {topics: 10, partitions: 100, groups: 10, users: 10, minReplicas: 3, trustClients: true, producerByteRate: 1000, consumerByteRate: 1000, controllerMutationRate: 5}
  clusterCa: {generate: false, secretName: company-ca, validityDays: 90, renewalDays: 15}
  clientsCa: {generate: false, secretName: company-ca, validityDays: 90, renewalDays: 15}
  metricsNetworkPolicyPeers: &peers
  - ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}
  - podSelector: {}
  - namespaceSelector: &selector
      matchLabels: {team: a}
      matchExpressions: [{key: stage, operator: In, values: [test, production]}]
    podSelector: *selector
  listeners:
  - name: public
    port: 9094
    type: loadbalancer
    tls: true
    authentication:
      type: oauth
      oauth:
        issuer: https://login.example.com
        jwksUri: https://login.example.com/keys
        audience: [kafka]
        caSecret: company-ca
        userNameClaim: email
        userNamePrefix: "person:"
        fallbackUserNameClaim: client_id
        fallbackUserNamePrefix: "program:"
        groupsClaim: "[realm_access].[roles]"
        groupsPrefix: "role:"
    networkPolicyPeers: *peers
    configuration:
      class: example.com/balancer
      advertisedHostTemplate: "kafka-{nodeId}.example.com"
      loadBalancerSourceRanges: [192.0.2.0/24]
      perBrokerAnnotationsTemplate: {example.com/host: "kafka-{nodeId}"}
      brokerCertChainAndKey: {secretName: public, certificate: tls.crt, key: tls.key}
      bootstrap: {alternativeNames: [kafka.example.com], annotations: {example.com/host: kafka}, nodePort: 30094}
      brokers: [{broker: 1, nodePort: 30096}, {broker: 0, nodePort: 30095, annotations: {example.com/address: first}}]
  - name: routed
    port: 9095
    type: tlsroute
    tls: true
    configuration:
      parentRefs: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: edge, name: b, sectionName: tls, port: 8443}, {name: a}]
      bootstrap: {host: bootstrap.example.com}
      hostTemplate: "broker-{nodeId}.example.com"
      advertisedPort: 443
  - {name: inner, port: 9092, type: internal, tls: false}
  console:
    allowAnonymous: false
    allowChanges: true
    showRecords: true
    listener: public
    masks: ["customers*:value.card"]
    publicUrl: https://console.example.com
    basePath: /kafka
    oidc: {clientId: console, clientSecretRef: {name: console, key: secret}, issuer: "https://login.example.com", scope: openid}
    resources: *resources
    tls: false
    networkPolicyPeers: *peers
    pod: &service-pod
      metadata: {labels: {team: a}, annotations: {example.com/owner: a}}
      nodeSelector: {pool: web}
      priorityClassName: important
      tolerations: [{key: dedicated, operator: Equal, value: web, effect: NoExecute, tolerationSeconds: 0}]
      affinity: {}
      securityContext: {fsGroup: 2000}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: example.com/zone, whenUnsatisfiable: ScheduleAnyway}]
  schemaRegistry:
    replicas: 3
    listener: inner
    tls: false
    publicUrl: https://schemas.example.com
    allowAnonymous: false
    networkPolicyPeers: *peers
    resources: *resources
    pod: *service-pod
  restProxy:
    replicas: 3
    listener: inner
    tls: false
    publicUrl: https://records.example.com
    allowAnonymous: false
    networkPolicyPeers: *peers
    resources: *resources
    pod: *service-pod
    dialect: strimzi
    corsOrigins: ["https://shop.example.com", "http://localhost:3000"]
    trustedProxies: [10.1.0.0/24, "fd00::1"]
  template:
    persistentVolumeClaim: &template
      metadata: {labels: {team: a}, annotations: {example.com/owner: a}}
    service: *template
    serviceAccount: *template
    pod:
      metadata: {labels: {team: a}, annotations: {example.com/owner: a}}
      nodeSelector: {disk: fast}
      priorityClassName: important
      imagePullSecrets: [{name: registry}]
      tolerations: [{key: dedicated, operator: Equal, value: kafka, effect: NoExecute, tolerationSeconds: 0}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}]
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: example.com/chassis, whenUnsatisfiable: DoNotSchedule}]
      securityContext: {supplementalGroups: [4000]}
      env: [{name: RUST_BACKTRACE, value: "1"}, {name: EMPTY, value: ""}]
      volumes: [{name: scratch, emptyDir: {}}]
      volumeMounts: [{name: scratch, mountPath: /scratch}]
      sidecars: [{name: agent, image: "registry.example.com/agent:1", resources: {limits: {cpu: 1000m}}}]
---
# These fields cannot be combined with the choice of the first Cluster.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: moment
spec:
  replicas: 1
  listeners: [{name: plain, port: 9092, type: internal}]
  storage: {type: ephemeral}
  bucket: {url: "s3://records/moment"}
  restoreFrom: {clusterName: shop/orders, at: "2026-08-01T14:00:00.250+02:00"}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: all
spec:
  clusterRef: {name: all, namespace: all-fields-server-side}
  topicName: All_Fields
  partitions: 3
  replicas: 2
  deletionPolicy: Retain
  paused: false
  config: {retention.ms: 604800000, min.cleanable.dirty.ratio: 0.5, cleanup.policy: compact}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: with-finalizer
spec:
  clusterRef: {name: all}
  deletionPolicy: Delete
---
apiVersion: odradek.dev/v1alpha1
kind: Group
metadata:
  name: all
spec:
  clusterRef: {name: all, namespace: all-fields-server-side}
  groupName: All Fields
  queueTopics: [All_Fields]
  deletionPolicy: Retain
  paused: false
  config: {share.delivery.count.limit: 3, share.delay.by.timestamp: false, share.auto.offset.reset: earliest}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: password
spec:
  clusterRef: {name: all, namespace: all-fields-server-side}
  paused: false
  authentication:
    type: scram-sha-512
    password: {secretKeyRef: {name: chosen, key: password}}
  authorization:
    type: simple
    acls:
    - {type: deny, host: "*", resource: {type: topic, name: orders-, patternType: prefix}, operations: [Write, Read]}
  quotas: {producerByteRate: 1000000, consumerByteRate: 2000000, controllerMutationRate: 0.5}
  template:
    secret:
      metadata: {labels: {team: a}, annotations: {example.com/owner: a}}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: certificate
spec:
  clusterRef: {name: all}
  authentication: {type: tls, validityDays: 90, renewalDays: 15}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: person
spec:
  clusterRef: {name: all}
  authentication: {type: oauth, username: "person:alice@example.com"}
  authorization:
    type: simple
    roles: [{role: Writer, prefix: orders-}, {role: Viewer, name: "*"}]
---
apiVersion: odradek.dev/v1alpha1
kind: Team
metadata:
  name: payments
spec:
  clusterRef: {name: all, namespace: all-fields-server-side}
  group: "role:payments"
  authorization:
    type: simple
    roles: [{role: Owner, prefix: pay.}, {role: Reader, name: orders}]
    acls:
    - {type: deny, host: "*", resource: {type: topic, name: pay.cards, patternType: literal}, operations: [Write, Read]}
---
apiVersion: odradek.dev/v1alpha1
kind: Connect
metadata:
  name: all
spec:
  clusterRef: {name: all, namespace: all-fields-server-side}
  listener: clients
  replicas: 0
  paused: false
  image: registry.example.com/kafka:4.3.1
  groupId: etl
  topics: {configs: etl-configs, offsets: etl-offsets, status: etl-status}
  config: {offset.flush.interval.ms: 5000, value.converter.schemas.enable: false}
  mavenRepository: https://maven.example.com/releases/
  plugins:
  - name: second
    artifacts:
    - maven: com.example:second:1.0:tar.gz:plugin
      sha256: ABABABABABABABABABABABABABABABABABABABABABABABABABABABABABABABAB
  - name: first
    artifacts:
    - url: https://example.com/first.jar
      sha512: abababababababababababababababababababababababababababababababababababababababababababababababababababababababababababababababab
  secrets: [second, first]
  acls:
  - {type: deny, host: "*", resource: {type: topic, name: orders-, patternType: prefix}, operations: [Write, Read]}
  resources:
    requests: {cpu: "0.5", memory: 1024Mi}
    limits: {cpu: 2, memory: 1.5Gi}
  logging:
    level: info
    loggers: [{name: org.apache.kafka, level: warn}, {name: io.debezium, level: debug}]
  template:
    pod:
      metadata: {labels: {team: a}, annotations: {example.com/owner: a}}
      nodeSelector: {pool: etl}
      tolerations: [{key: pool, operator: Equal, value: etl, effect: NoExecute, tolerationSeconds: 0}]
      priorityClassName: low
      affinity: {nodeAffinity: {}}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: example.com/zone, whenUnsatisfiable: ScheduleAnyway}]
      imagePullSecrets: [{name: registry}]
      securityContext: {fsGroup: 2000}
      env: [{name: TZ, value: UTC}]
---
apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata:
  name: all
spec:
  connectRef: {name: all}
  connectorName: old->new.Source
  class: com.example.Source
  version: "1.0"
  tasksMax: 1
  state: Running
  autoRestart: false
  paused: false
  clientPrefixes: [history.producer., history.consumer.]
  config: {port: 3306, snapshot: false, password: "${secret:/secrets/first:password}"}
---
apiVersion: odradek.dev/v1alpha1
kind: Capture
metadata:
  name: all
spec:
  clusterRef: {name: all, namespace: all-fields-server-side}
  listener: clients
  paused: false
  topics: [{name: orders, value: Registry}, {name: logs, value: Json}]
  format: Iceberg
  mode: Latest
  maxKeys: 1000
  interval: 30s
  onBadRecord: Keep
  maintenance: Own
  groupId: lake
  restart: [{topicId: 3u5Ke7bcQ4S1RZJ0PYzwkQ, from: Beginning}]
  resume: [{topic: orders, partition: 0, from: 200, to: 0}]
  storage:
    url: s3://lake/shop/
    endpoint: https://store.example.com
    region: eu-central-1
    addressingStyle: path
    checksum: sha256
    kmsKeyId: alias/lake
    credentialsSecret: lake
    caSecret: lake-ca
    proxy: http://proxy.example.com:3128
  catalog:
    url: https://catalog.example.com/
    namespace: shop.raw
    warehouse: lake
    caSecret: catalog-ca
    oauth:
      clientId: capture
      clientSecret: {name: catalog, key: secret}
      tokenUrl: https://login.example.com/token
      scope: catalog
  acls:
  - {type: allow, host: "*", resource: {type: topic, name: shop_, patternType: prefix}, operations: [Read]}
  resources:
    requests: {cpu: "0.5", memory: 1024Mi}
    limits: {cpu: 2, memory: 1.5Gi}
  template:
    serviceAccount:
      metadata: {labels: {team: a}, annotations: {example.com/role: lake}}
    pod:
      metadata: {labels: {team: a}, annotations: {example.com/owner: a}}
      nodeSelector: {pool: etl}
      tolerations: [{key: pool, operator: Equal, value: etl, effect: NoExecute, tolerationSeconds: 0}]
      priorityClassName: low
      affinity: {nodeAffinity: {}}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: example.com/zone, whenUnsatisfiable: ScheduleAnyway}]
      imagePullSecrets: [{name: registry}]
      securityContext: {fsGroup: 2000}
      env: [{name: TZ, value: UTC}]
---
apiVersion: odradek.dev/v1alpha1
kind: Capture
metadata:
  name: others
spec:
  clusterRef: {name: all}
  topics: [{name: orders}]
  retention: 90d
  storage: {url: gs://lake}
  catalog:
    url: https://catalog.example.com
    namespace: shop
    token: {name: catalog, key: token}
---
apiVersion: odradek.dev/v1alpha1
kind: Mirror
metadata:
  name: all
spec:
  clusterRef: {name: all, namespace: all-fields-server-side}
  source:
    bootstrapServers: kafka-0.example.com:9093,kafka-1.example.com:9093
    tls: true
    authentication: {type: plain}
    secretName: migration
  topics: {include: [orders, "shop.*"], exclude: ["shop.tmp*"]}
  groups: {include: ["*"], exclude: ["test-*"]}
  bytesPerSecond: 50Mi
  state: Running
  reuse: {mirrorId: 3u5Ke7bcQ4S1RZJ0PYzwkQ, topics: [orders]}
  promote: {mirrorId: 3u5Ke7bcQ4S1RZJ0PYzwkQ, topics: [orders]}
  failover: {mirrorId: 3u5Ke7bcQ4S1RZJ0PYzwkQ, topics: [shop.carts], force: true}
