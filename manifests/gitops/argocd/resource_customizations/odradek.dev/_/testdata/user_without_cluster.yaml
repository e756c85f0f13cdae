# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  creationTimestamp: "2027-01-05T14:36:05Z"
  generation: 1
  name: shop
  namespace: creation
  resourceVersion: "525"
  uid: 3c3a8e2d-b44d-4002-a8ef-693e679294a8
spec:
  authentication:
    type: scram-sha-512
  clusterRef:
    name: events
status:
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:06Z"
    message: >-
      Cluster events does not exist in namespace creation; create it, or correct
      spec.clusterRef
    observedGeneration: 1
    reason: ClusterNotFound
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:06Z"
    message: >-
      Cluster events does not exist in namespace creation; create it, or correct
      spec.clusterRef
    observedGeneration: 1
    reason: ClusterNotFound
    status: "True"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:06Z"
    message: ""
    observedGeneration: 1
    reason: Progressing
    status: "False"
    type: Stalled
  observedGeneration: 1
