# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  creationTimestamp: "2027-01-05T14:36:05Z"
  deletionGracePeriodSeconds: 0
  deletionTimestamp: "2027-01-05T14:36:19Z"
  finalizers:
  - odradek.dev/deletion-policy
  generation: 3
  name: events
  namespace: deletion
  resourceVersion: "1227"
  uid: 18382ea9-be52-4a7e-9b91-eaf3f2c6ecf4
spec:
  deletionPolicy: Delete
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
    - class: deletion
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
    revision: events-0-55469cdcf8
    state: Running
    volume: data-events-0
  - id: 1
    partitions: 0
    pod: events-1-0
    ready: true
    revision: events-1-6656d5b947
    state: Running
    volume: data-events-1
  - id: 2
    partitions: 0
    pod: events-2-0
    ready: true
    revision: events-2-f478c6565
    state: Running
    volume: data-events-2
  brokersReady: 3/3
  clusterId: GDguqb5SSn6bkerz8sbs9A
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:20Z"
    message: waiting until 3 StatefulSet(s) and their pods are deleted, such as events-0
    observedGeneration: 3
    reason: Deleting
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:20Z"
    message: the Cluster is being deleted
    observedGeneration: 3
    reason: Deleting
    status: "False"
    type: Available
  - lastTransitionTime: "2027-01-05T14:36:20Z"
    message: waiting until 3 StatefulSet(s) and their pods are deleted, such as events-0
    observedGeneration: 3
    reason: StoppingBrokers
    status: "True"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:07Z"
    message: ""
    observedGeneration: 3
    reason: Progressing
    status: "False"
    type: Stalled
  featureLevel: 0
  listeners:
  - addresses:
    - host: events-0.deletion.svc
      port: 9092
    - host: events-1.deletion.svc
      port: 9092
    - host: events-2.deletion.svc
      port: 9092
    bootstrapServers: events-bootstrap.deletion.svc:9092
    name: clients
    securityHash: aff9739fa612bd35
  observedGeneration: 3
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
