# SPDX-License-Identifier: Apache-2.0
# The spec of the PodMonitor of consoles, schema registries, REST proxies and Captures, without its namespaces.
selector:
  matchLabels:
    app.kubernetes.io/managed-by: odradek-operator
  matchExpressions:
  - {key: app.kubernetes.io/component, operator: In, values: [console, schema-registry, rest-proxy, capture]}
podMetricsEndpoints:
- port: metrics
  path: /metrics
  relabelings:
  - sourceLabels: [__meta_kubernetes_pod_name]
    targetLabel: instance
  - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
    targetLabel: odradek_cluster
  - sourceLabels: [__meta_kubernetes_pod_label_odradek_dev_capture]
    targetLabel: capture
