# SPDX-License-Identifier: Apache-2.0
# Keeps the brokers at most 70 % busy (docs/guides/autoscaling.md). Use either this or hpa.yaml.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: events
  namespace: kafka
spec:
  scaleTargetRef: {apiVersion: odradek.dev/v1alpha1, kind: Cluster, name: events}
  minReplicaCount: 3
  maxReplicaCount: 9
  triggers:
  - type: prometheus
    metricType: AverageValue
    metadata:
      serverAddress: http://prometheus-operated.monitoring.svc:9090
      query: max(odradek:busy_brokers:max{namespace="kafka",odradek_cluster="events"})
      threshold: "0.7"
      # Otherwise a missing signal would count as 0, and remove brokers.
      ignoreNullValues: "false"
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleUp:
          stabilizationWindowSeconds: 600
          policies:
          - {type: Pods, value: 3, periodSeconds: 1800}
        scaleDown:
          stabilizationWindowSeconds: 3600
          policies:
          - {type: Pods, value: 1, periodSeconds: 1800}
