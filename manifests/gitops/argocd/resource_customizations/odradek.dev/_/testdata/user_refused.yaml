# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  creationTimestamp: "2027-01-05T14:36:32Z"
  generation: 2
  name: shop
  namespace: refusal
  resourceVersion: "1974"
  uid: ece978fd-0cb8-433f-a50c-d95d15b15efd
spec:
  authentication:
    type: tls
  clusterRef:
    name: events
status:
  certificateExpiresAt: "2028-01-05T14:36:32Z"
  conditions:
  - lastTransitionTime: "2027-01-05T14:36:35Z"
    message: "the Cluster has no listener with authentication by certificates (type: tls); add one to its spec.listeners"
    observedGeneration: 2
    reason: NoListener
    status: "False"
    type: Ready
  - lastTransitionTime: "2027-01-05T14:36:34Z"
    message: waiting for the user to fix the problem
    observedGeneration: 2
    reason: Stalled
    status: "False"
    type: Reconciling
  - lastTransitionTime: "2027-01-05T14:36:35Z"
    message: "the Cluster has no listener with authentication by certificates (type: tls); add one to its spec.listeners"
    observedGeneration: 2
    reason: NoListener
    status: "True"
    type: Stalled
  observedGeneration: 2
  secret: shop
  username: CN=shop
