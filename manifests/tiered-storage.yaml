# SPDX-License-Identifier: Apache-2.0
# A Cluster that keeps older records in a bucket. Enter your own bucket, which cannot be changed later, and create the Secret:
#   kubectl create secret generic bucket --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
# See "Tiered storage" in docs/guides/clusters.md.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: archive
spec:
  replicas: 3
  listeners:
  - {name: plain, port: 9092, type: internal}
  storage:
    type: persistent-claim
    volumes: [{id: 0, size: 10Gi}]
  bucket:
    url: s3://YOUR-BUCKET/kafka
    region: eu-central-1
    credentialsSecret: bucket
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: events
spec:
  clusterRef:
    name: archive
  partitions: 6
  config:
    remote.storage.enable: true
    retention.ms: 31536000000 # A year in the bucket.
    local.retention.ms: 3600000 # An hour on the volumes.
