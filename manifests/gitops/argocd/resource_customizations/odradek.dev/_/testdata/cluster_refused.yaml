# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  creationTimestamp: "2027-01-05T14:36:32Z"
  generation: 2
  name: events
  namespace: refusal
  resourceVersion: "1971"
  uid: 96846b4c-46c6-4127-92cd-e2189377e2c8
spec:
  config:
    log.retention.days: 1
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
    - class: refusal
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
    revision: events-0-56764f8658
    state: Running
    volume: data-events-0
  - id: 1
    partitions: 0
    pod: events-1-0
    ready: true
    revision: events-1-6645894b97
    state: Running
    volume: data-events-1
  - id: 2
    partitions: 0
    pod: events-2-0
    ready: true
    revision: events-2-6fff7647dc
    state: Running
    volume: data-events-2
  brokersReady: 3/3
  clusterId: loRrTEbGQSeSzeIYk3fiyA
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:35Z"
    message: "spec.config[\"log.retention.days\"]: unsupported setting; remove it"
    observedGeneration: 2
    reason: InvalidConfig
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:34Z"
    message: all partitions have a leader and enough in-sync replicas
    observedGeneration: 2
    reason: PartitionsOnline
    status: "True"
    type: Available
  - lastTransitionTime: "2027-01-05T14:36:34Z"
    message: waiting for the user to fix the problem
    observedGeneration: 2
    reason: Stalled
    status: "False"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:35Z"
    message: "spec.config[\"log.retention.days\"]: unsupported setting; remove it"
    observedGeneration: 2
    reason: InvalidConfig
    status: "True"
    type: Stalled
  - lastTransitionTime: "2027-01-05T14:36:34Z"
    message: 3 of 3 brokers are ready
    observedGeneration: 2
    reason: Ready
    status: "True"
    type: BrokersReady
  - lastTransitionTime: "2027-01-05T14:36:33Z"
    message: all PersistentVolumeClaims are bound
    observedGeneration: 2
    reason: Bound
    status: "True"
    type: StorageReady
  - lastTransitionTime: "2027-01-05T14:36:35Z"
    message: "spec.config[\"log.retention.days\"]: unsupported setting; remove it"
    observedGeneration: 2
    reason: InvalidConfig
    status: "False"
    type: ConfigurationApplied
  - lastTransitionTime: "2027-01-05T14:36:33Z"
    message: the first certificate to expire is that of brokers, at 2028-01-05T14:36:32Z
    observedGeneration: 2
    reason: Valid
    status: "True"
    type: CertificatesValid
  - lastTransitionTime: "2027-01-05T14:36:34Z"
    message: 3 of 3 brokers are ready and run the current spec
    observedGeneration: 2
    reason: Complete
    status: "True"
    type: RolloutComplete
  - lastTransitionTime: "2027-01-05T14:36:34Z"
    message: broker 0 does not measure its load; upgrade it
    observedGeneration: 2
    reason: Waiting
    status: Unknown
    type: Balanced
  featureLevel: 0
  listeners:
  - addresses:
    - host: events-0.refusal.svc
      port: 9092
    - host: events-1.refusal.svc
      port: 9092
    - host: events-2.refusal.svc
      port: 9092
    bootstrapServers: events-bootstrap.refusal.svc:9092
    name: clients
    securityHash: aff9739fa612bd35
  observedGeneration: 2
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
