# SPDX-License-Identifier: Apache-2.0
# Scales the workers of the queue in ../queue.yaml from zero (docs/guides/queues.md). The Deployment mailer is your own.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: mailer
spec:
  scaleTargetRef: {name: mailer}
  minReplicaCount: 0
  maxReplicaCount: 20
  pollingInterval: 15
  # The last worker stops when the queue has been empty for this number of seconds.
  cooldownPeriod: 300
  # While Prometheus or the metrics are unavailable, this number of workers run.
  fallback: {failureThreshold: 4, replicas: 2}
  triggers:
  - type: prometheus
    metricType: AverageValue
    metadata:
      serverAddress: http://prometheus-operated.monitoring.svc:9090
      # Locked jobs count too, so that busy workers are not stopped. Each broker reports only the partitions whose state
      # it coordinates, hence the sum. Replace the namespace with that of your Cluster.
      query: |
        sum(
          odradek_share_waiting_records{namespace="kafka",odradek_cluster="demo",group="mailers"}
          + odradek_share_locked_records{namespace="kafka",odradek_cluster="demo",group="mailers"}
        )
      # Jobs for each worker. A single job starts the first worker.
      threshold: "10"
      # Otherwise a missing signal would count as an empty queue, and stop all workers.
      ignoreNullValues: "false"
