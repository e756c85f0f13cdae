# SPDX-License-Identifier: Apache-2.0
# A Cluster with a schema registry and a console, a topic that accepts only records with its schemas, and a user whose Secret has
# the settings for brokers and registry. See docs/guides/clusters.md.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: billing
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
  schemaRegistry: {}
  console: {}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: invoices
spec:
  clusterRef:
    name: billing
  partitions: 1
  config:
    confluent.value.schema.validation: true
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: invoices-app
spec:
  clusterRef:
    name: billing
  authentication:
    type: scram-sha-512
  authorization:
    type: simple
    acls:
    # Also for the subjects invoices-key and invoices-value.
    - resource: {type: topic, name: invoices}
      operations: [Read, Write]
    - resource: {type: group, name: invoices-app}
      operations: [Read]
