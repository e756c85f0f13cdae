# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  creationTimestamp: "2027-01-05T14:36:05Z"
  generation: 2
  name: events
  namespace: change
  resourceVersion: "939"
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
    ready: false
    revision: events-0-56889b565c
    state: Starting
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
  brokersReady: 2/3
  clusterId: qIIgeV7jQU2PlD77NtM7jw
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:12Z"
    message: >-
      2 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Starting
    observedGeneration: 2
    reason: Rolling
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: all partitions have a leader and enough in-sync replicas
    observedGeneration: 2
    reason: PartitionsOnline
    status: "True"
    type: Available
  - lastTransitionTime: "2027-01-05T14:36:12Z"
    message: >-
      2 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Starting
    observedGeneration: 2
    reason: Rolling
    status: "True"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:07Z"
    message: ""
    observedGeneration: 2
    reason: Progressing
    status: "False"
    type: Stalled
  - lastTransitionTime: "2027-01-05T14:36:13Z"
    message: "2 of 3 brokers are ready: broker 0 is Starting"
    observedGeneration: 2
    reason: BrokersNotReady
    status: "False"
    type: BrokersReady
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: all PersistentVolumeClaims are bound
    observedGeneration: 2
    reason: Bound
    status: "True"
    type: StorageReady
  - lastTransitionTime: "2027-01-05T14:36:12Z"
    message: "spec.config: changes of num.partitions need a restart of each broker; see RolloutComplete"
    observedGeneration: 2
    reason: RestartRequired
    status: "False"
    type: ConfigurationApplied
  - lastTransitionTime: "2027-01-05T14:36:07Z"
    message: the first certificate to expire is that of brokers, at 2028-01-05T14:36:05Z
    observedGeneration: 2
    reason: Valid
    status: "True"
    type: CertificatesValid
  - lastTransitionTime: "2027-01-05T14:36:12Z"
    message: >-
      2 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Starting
    observedGeneration: 2
    reason: Rolling
    status: "False"
    type: RolloutComplete
  - lastTransitionTime: "2027-01-05T14:36:08Z"
    message: >-
      automatic balancing is waiting for all brokers to be ready and to run the
      current spec
    observedGeneration: 2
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
  observedGeneration: 2
  readyReplicas: 2
  rebalance:
    automatic:
      message: >-
        automatic balancing is waiting for all brokers to be ready and to run the
        current spec
      reason: Waiting
    brokers:
    - 0
    - 1
    - 2
    state: Complete
  replicas: 3
  rollout:
    current: 0
    reason: Rolling
    settings:
    - num.partitions
    target: "0.1.0"
    total: 3
    updated: 0
  selector: app.kubernetes.io/component=broker,odradek.dev/cluster=events
  version: "0.1.0"
