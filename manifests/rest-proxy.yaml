# SPDX-License-Identifier: Apache-2.0
# A Cluster with a REST proxy, a topic, and a user whose Secret has all that curl needs. See docs/guides/clusters.md.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: web
spec:
  replicas: 3
  listeners:
  - name: tls
    port: 9093
    type: internal
    tls: true
    authentication:
      type: scram-sha-512
  authorization:
    type: simple
  storage:
    type: persistent-claim
    volumes:
    - id: 0
      size: 1Gi
  restProxy: {}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: clicks
spec:
  clusterRef:
    name: web
  partitions: 1
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: clicks-app
spec:
  clusterRef:
    name: web
  authentication:
    type: scram-sha-512
  authorization:
    type: simple
    acls:
    - resource: {type: topic, name: clicks}
      operations: [Read, Write]
    - resource: {type: group, name: clicks-app}
      operations: [Read]
