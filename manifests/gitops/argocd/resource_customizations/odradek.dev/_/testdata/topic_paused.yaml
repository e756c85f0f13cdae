# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  creationTimestamp: "2027-01-05T14:36:23Z"
  generation: 2
  name: orders
  namespace: pause
  resourceVersion: "1696"
  uid: b189dc36-0731-4970-aac3-64d9d34275ec
spec:
  clusterRef:
    name: events
  partitions: 6
status:
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:25Z"
    message: the topic matches the spec
    observedGeneration: 2
    reason: Reconciled
    status: "True"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:25Z"
    message: ""
    observedGeneration: 2
    reason: Paused
    status: "False"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:23Z"
    message: ""
    observedGeneration: 2
    reason: Paused
    status: "False"
    type: Stalled
  - lastTransitionTime: "2027-01-05T14:36:27Z"
    message: Cluster events is paused
    observedGeneration: 2
    reason: SpecPaused
    status: "True"
    type: Paused
  observedGeneration: 2
  partitions: 3
  replicas: 3
  topicId: id1
  topicName: orders
