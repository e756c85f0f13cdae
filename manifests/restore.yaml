# SPDX-License-Identifier: Apache-2.0
# A copy of the Cluster of backup.yaml, for a drill or for a look at an earlier moment. It only reads that Cluster's backup, so
# the original can keep running. After a loss you need no such file: apply backup.yaml again.
# Keep spec.config, since a shorter default retention needs your confirmation. `odradek status drill` shows the progress.
# See docs/guides/recovery.md.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: drill
spec:
  replicas: 3
  listeners:
  - {name: plain, port: 9092, type: internal}
  storage:
    type: persistent-claim
    volumes: [{id: 0, size: 10Gi}]
  bucket:
    url: s3://YOUR-BUCKET/drills
    region: eu-central-1
    credentialsSecret: bucket
  restoreFrom:
    url: s3://YOUR-BUCKET/kafka
    clusterName: default/shop # The namespace and the name of the original.
    # at: "2026-08-01T12:00:00Z"
