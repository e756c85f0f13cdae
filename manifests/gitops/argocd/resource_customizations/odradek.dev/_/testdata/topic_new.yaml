# SPDX-License-Identifier: Apache-2.0
# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  creationTimestamp: "2027-01-05T14:36:05Z"
  generation: 1
  name: orders
  namespace: creation
  resourceVersion: "228"
  uid: d68b1d44-903a-40a8-9cad-4b925b14c50b
spec:
  clusterRef:
    name: events
  partitions: 3
status:
  conditions:
  - lastTransitionTime: "1970-01-01T00:00:00Z"
    message: waiting for the operator to reconcile this resource
    reason: NotReconciled
    status: Unknown
    type: Ready
