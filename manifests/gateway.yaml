# SPDX-License-Identifier: Apache-2.0
# Three brokers behind one port of a Gateway. Needs the Gateway API 1.5 or later, and a controller for TLSRoutes.
# Replace the class and kafka.example.com, and let the DNS name *.kafka.example.com point to the Gateway's address.
# Clients connect to bootstrap.kafka.example.com:443 with TLS and the password of a User.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: kafka
spec:
  gatewayClassName: traefik
  listeners:
  - name: brokers
    port: 443
    protocol: TLS
    hostname: "*.kafka.example.com"
    tls:
      mode: Passthrough
---
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: public
spec:
  replicas: 3
  listeners:
  - name: gateway
    port: 9094
    type: tlsroute
    tls: true
    authentication:
      type: scram-sha-512
    configuration:
      parentRefs:
      - name: kafka
        sectionName: brokers
      bootstrap:
        host: bootstrap.kafka.example.com
      hostTemplate: broker-{nodeId}.kafka.example.com
  storage:
    type: persistent-claim
    volumes:
    - id: 0
      size: 1Gi
