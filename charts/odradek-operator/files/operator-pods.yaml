# SPDX-License-Identifier: Apache-2.0
# The spec of the operator's PodMonitor, without its selector.
podMetricsEndpoints:
- port: http
  path: /metrics
  # The label namespace of a series is that of the resource, not that of the operator.
  honorLabels: true
