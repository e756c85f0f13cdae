# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  creationTimestamp: "2027-01-05T14:36:22Z"
  generation: 1
  name: events
  namespace: outage
  resourceVersion: "2706"
  uid: f74d1e5b-403f-491b-bada-5327432ac4c6
spec:
  listeners:
  - authentication:
      type: scram-sha-512
    name: clients
    port: 9092
    type: internal
  replicas: 3
  resources:
    requests:
      memory: 512Mi
  storage:
    type: persistent-claim
    volumes:
    - class: outage
      id: 0
      size: 1Gi
  version: "0.1.0"
status:
  authorization:
    enforcedBy: NoBroker
  brokers:
  - id: 0
    partitions: 0
    pod: events-0-0
    ready: true
    revision: events-0-7bc989798f
    state: Running
    volume: data-events-0
  - id: 1
    partitions: 0
    pod: events-1-0
    ready: true
    revision: events-1-5cf6f844bb
    state: Running
    volume: data-events-1
  - id: 2
    partitions: 0
    pod: events-2-0
    ready: true
    revision: events-2-65b79fbbfc
    state: Running
    volume: data-events-2
  brokersReady: 3/3
  clusterId: 900eW0A_SRu62lMnQyrExg
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:53Z"
    message: "1 partitions have no leader: orders-0"
    observedGeneration: 1
    reason: PartitionsOffline
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:53Z"
    message: "1 partitions have no leader: orders-0"
    observedGeneration: 1
    reason: PartitionsOffline
    status: "False"
    type: Available
  - lastTransitionTime: "2027-01-05T14:36:53Z"
    message: "1 partitions have no leader: orders-0"
    observedGeneration: 1
    reason: PartitionsOffline
    status: "True"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: ""
    observedGeneration: 1
    reason: Progressing
    status: "False"
    type: Stalled
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: 3 of 3 brokers are ready
    observedGeneration: 1
    reason: Ready
    status: "True"
    type: BrokersReady
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: all PersistentVolumeClaims are bound
    observedGeneration: 1
    reason: Bound
    status: "True"
    type: StorageReady
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: all objects match the spec
    observedGeneration: 1
    reason: Applied
    status: "True"
    type: ConfigurationApplied
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: the first certificate to expire is that of brokers, at 2028-01-05T14:36:22Z
    observedGeneration: 1
    reason: Valid
    status: "True"
    type: CertificatesValid
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: 3 of 3 brokers are ready and run the current spec
    observedGeneration: 1
    reason: Complete
    status: "True"
    type: RolloutComplete
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: broker 0 does not measure its load; upgrade it
    observedGeneration: 1
    reason: Waiting
    status: Unknown
    type: Balanced
  featureLevel: 0
  listeners:
  - addresses:
    - host: events-0.outage.svc
      port: 9092
    - host: events-1.outage.svc
      port: 9092
    - host: events-2.outage.svc
      port: 9092
    bootstrapServers: events-bootstrap.outage.svc:9092
    name: clients
    securityHash: aff9739fa612bd35
  observedGeneration: 1
  readyReplicas: 3
  rebalance:
    automatic:
      message: broker 0 does not measure its load; upgrade it
      reason: Waiting
    brokers:
    - 0
    - 1
    - 2
    state: Complete
  replicas: 3
  rollout:
    reason: Complete
    target: "0.1.0"
    total: 3
    updated: 3
  selector: app.kubernetes.io/component=broker,odradek.dev/cluster=events
  version: "0.1.0"
