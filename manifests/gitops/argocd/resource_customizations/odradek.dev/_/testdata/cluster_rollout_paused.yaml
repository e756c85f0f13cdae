# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  creationTimestamp: "2027-01-05T14:36:23Z"
  generation: 3
  name: events
  namespace: pause
  resourceVersion: "1906"
  uid: fa8a63fd-cbf7-42a9-93c2-7690e9a167f7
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
  rollout:
    paused: true
  storage:
    type: persistent-claim
    volumes:
    - class: pause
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
    revision: events-0-fb778fbf7
    state: Running
    volume: data-events-0
  - id: 1
    partitions: 0
    pod: events-1-0
    ready: true
    revision: events-1-6bff57459
    state: Running
    volume: data-events-1
  - id: 2
    partitions: 0
    pod: events-2-0
    ready: true
    revision: events-2-86b6c7d645
    state: Running
    volume: data-events-2
  brokersReady: 3/3
  clusterId: _opj_cv3QqmTwnaQ6aFn9w
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:33Z"
    message: >-
      3 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Running; spec.rollout.paused is true
    observedGeneration: 3
    reason: Paused
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:25Z"
    message: all partitions have a leader and enough in-sync replicas
    observedGeneration: 3
    reason: PartitionsOnline
    status: "True"
    type: Available
  - lastTransitionTime: "2027-01-05T14:36:33Z"
    message: >-
      3 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Running; spec.rollout.paused is true
    observedGeneration: 3
    reason: Paused
    status: "True"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:24Z"
    message: ""
    observedGeneration: 3
    reason: Progressing
    status: "False"
    type: Stalled
  - lastTransitionTime: "2027-01-05T14:36:32Z"
    message: 3 of 3 brokers are ready
    observedGeneration: 3
    reason: Ready
    status: "True"
    type: BrokersReady
  - lastTransitionTime: "2027-01-05T14:36:25Z"
    message: all PersistentVolumeClaims are bound
    observedGeneration: 3
    reason: Bound
    status: "True"
    type: StorageReady
  - lastTransitionTime: "2027-01-05T14:36:33Z"
    message: "spec.config: changes of num.partitions need a restart of each broker; see RolloutComplete"
    observedGeneration: 3
    reason: RestartRequired
    status: "False"
    type: ConfigurationApplied
  - lastTransitionTime: "2027-01-05T14:36:24Z"
    message: the first certificate to expire is that of brokers, at 2028-01-05T14:36:24Z
    observedGeneration: 3
    reason: Valid
    status: "True"
    type: CertificatesValid
  - lastTransitionTime: "2027-01-05T14:36:27Z"
    message: >-
      3 of 3 brokers are ready, and 0 of them run the current spec; broker 0 is
      Running; spec.rollout.paused is true
    observedGeneration: 3
    reason: Paused
    status: "False"
    type: RolloutComplete
  - lastTransitionTime: "2027-01-05T14:36:33Z"
    message: >-
      automatic balancing is waiting for all brokers to be ready and to run the
      current spec
    observedGeneration: 3
    reason: Waiting
    status: Unknown
    type: Balanced
  featureLevel: 0
  listeners:
  - addresses:
    - host: events-0.pause.svc
      port: 9092
    - host: events-1.pause.svc
      port: 9092
    - host: events-2.pause.svc
      port: 9092
    bootstrapServers: events-bootstrap.pause.svc:9092
    name: clients
    securityHash: aff9739fa612bd35
  observedGeneration: 3
  readyReplicas: 3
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
    reason: Paused
    settings:
    - num.partitions
    target: "0.1.0"
    total: 3
    updated: 0
  selector: app.kubernetes.io/component=broker,odradek.dev/cluster=events
  version: "0.1.0"
