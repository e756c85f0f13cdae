# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  creationTimestamp: "2027-01-05T14:36:05Z"
  generation: 2
  name: events
  namespace: change
  resourceVersion: "871"
  uid: a8822079-5ee3-414d-8f94-3efb36d33b8f
spec:
  config:
    num.partitions: 6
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
    - class: change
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
    revision: events-0-78fdfbb449
    state: Running
    volume: data-events-0
  - id: 1
    partitions: 0
    pod: events-1-0
    ready: true
    revision: events-1-6d5696d97b
    state: Running
    volume: data-events-1
  - id: 2
    partitions: 0
    pod: events-2-0
    ready: true
    revision: events-2-6cdb574bc
    state: Running
    volume: data-events-2
  brokersReady: 3/3
  clusterId: qIIgeV7jQU2PlD77NtM7jw
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: the brokers are reachable through the bootstrap Service
    observedGeneration: 1
    reason: Reconciled
    status: "True"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: all partitions have a leader and enough in-sync replicas
    observedGeneration: 1
    reason: PartitionsOnline
    status: "True"
    type: Available
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: ""
    observedGeneration: 1
    reason: Reconciled
    status: "False"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:07Z"
    message: ""
    observedGeneration: 1
    reason: Reconciled
    status: "False"
    type: Stalled
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: 3 of 3 brokers are ready
    observedGeneration: 1
    reason: Ready
    status: "True"
    type: BrokersReady
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: all PersistentVolumeClaims are bound
    observedGeneration: 1
    reason: Bound
    status: "True"
    type: StorageReady
  - lastTransitionTime: "2027-01-05T14:36:07Z"
    message: all objects match the spec
    observedGeneration: 1
    reason: Applied
    status: "True"
    type: ConfigurationApplied
  - lastTransitionTime: "2027-01-05T14:36:07Z"
    message: the first certificate to expire is that of brokers, at 2028-01-05T14:36:05Z
    observedGeneration: 1
    reason: Valid
    status: "True"
    type: CertificatesValid
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: 3 of 3 brokers are ready and run the current spec
    observedGeneration: 1
    reason: Complete
    status: "True"
    type: RolloutComplete
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: broker 0 does not measure its load; upgrade it
    observedGeneration: 1
    reason: Waiting
    status: Unknown
    type: Balanced
  featureLevel: 0
  listeners:
  - addresses:
    - host: events-0.change.svc
      port: 9092
    - host: events-1.change.svc
      port: 9092
    - host: events-2.change.svc
      port: 9092
    bootstrapServers: events-bootstrap.change.svc:9092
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
