# SPDX-License-Identifier: Apache-2.0
# Keeps the brokers at most 70 % busy (docs/guides/autoscaling.md). Needs prometheus-adapter with adapter-values.yaml.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: events
  namespace: kafka
spec:
  scaleTargetRef: {apiVersion: odradek.dev/v1alpha1, kind: Cluster, name: events}
  minReplicas: 3
  maxReplicas: 9
  metrics:
  - type: External
    external:
      metric:
        name: odradek-busy-brokers
        selector:
          matchLabels: {odradek_cluster: events}
      target: {type: AverageValue, averageValue: 700m}
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 600
      policies:
      - {type: Pods, value: 3, periodSeconds: 1800}
    scaleDown:
      stabilizationWindowSeconds: 3600
      policies:
      - {type: Pods, value: 1, periodSeconds: 1800}
