# SPDX-License-Identifier: Apache-2.0
# What one broker of the Cluster can sustain (docs/guides/autoscaling.md). Add the labels by which your Prometheus selects rules.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: events-capacity
  namespace: kafka
spec:
  groups:
  - name: events-capacity
    rules:
    # Writes to its volume: 125 MB/s.
    - record: odradek:broker_capacity:bytes_per_second
      expr: vector(125e6)
      labels: {namespace: kafka, odradek_cluster: events, resource: volume}
    # Each direction of its network: 2 Gbit/s.
    - record: odradek:broker_capacity:bytes_per_second
      expr: vector(250e6)
      labels: {namespace: kafka, odradek_cluster: events, resource: network}
