# SPDX-License-Identifier: Apache-2.0
# The spec of the brokers' PodMonitor, without its namespaces. prometheus-operator adds the labels namespace, pod and
# container.
selector:
  matchLabels:
    app.kubernetes.io/name: odradek
    app.kubernetes.io/component: broker
podMetricsEndpoints:
- port: http-9404
  path: /metrics
  relabelings:
  # The name of a broker's pod outlives its address, so series and alerts continue after a restart.
  - sourceLabels: [__meta_kubernetes_pod_name]
    targetLabel: instance
  - sourceLabels: [__meta_kubernetes_pod_label_odradek_dev_cluster]
    targetLabel: odradek_cluster
  # The labels that Strimzi's dashboards ask for.
  - sourceLabels: [__meta_kubernetes_pod_name]
    targetLabel: kubernetes_pod_name
  - sourceLabels: [__meta_kubernetes_pod_node_name]
    targetLabel: node_name
  - sourceLabels: [__meta_kubernetes_pod_label_odradek_dev_cluster]
    targetLabel: strimzi_io_cluster
  - sourceLabels: [__meta_kubernetes_pod_label_odradek_dev_cluster]
    targetLabel: strimzi_io_name
    replacement: ${1}-kafka
