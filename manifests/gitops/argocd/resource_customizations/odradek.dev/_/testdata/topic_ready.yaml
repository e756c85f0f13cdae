# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  creationTimestamp: "2027-01-05T14:36:05Z"
  generation: 1
  name: orders
  namespace: creation
  resourceVersion: "907"
  uid: d68b1d44-903a-40a8-9cad-4b925b14c50b
spec:
  clusterRef:
    name: events
  partitions: 3
status:
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:12Z"
    message: the topic matches the spec
    observedGeneration: 1
    reason: Reconciled
    status: "True"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:12Z"
    message: ""
    observedGeneration: 1
    reason: Reconciled
    status: "False"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:06Z"
    message: ""
    observedGeneration: 1
    reason: Reconciled
    status: "False"
    type: Stalled
  observedGeneration: 1
  partitions: 3
  replicas: 3
  topicId: id1
  topicName: orders
