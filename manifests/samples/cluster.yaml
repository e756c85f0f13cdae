# SPDX-License-Identifier: Apache-2.0
# Three brokers with persistent volumes. Clients in the same Kubernetes cluster connect to
# demo-bootstrap.<namespace>.svc:9093 with TLS and the password of a User.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: demo
spec:
  version: 0.1.0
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
  resources:
    requests:
      cpu: 100m
      memory: 512Mi
    limits:
      memory: 512Mi
  storage:
    type: persistent-claim
    volumes:
    - id: 0
      size: 1Gi
