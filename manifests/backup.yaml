# SPDX-License-Identifier: Apache-2.0
# A Cluster that backs itself up to a bucket. Enter your own bucket, which cannot change once it is used, and create the Secret:
#   kubectl create secret generic bucket --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
# `odradek status shop` shows the recovery point. The bucket does not contain the Secrets, so save them separately.
# See docs/guides/recovery.md.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata:
  name: shop
spec:
  replicas: 3
  listeners:
  - {name: plain, port: 9092, type: internal}
  storage:
    type: persistent-claim
    volumes: [{id: 0, size: 10Gi}]
  config:
    remote.log.snapshot.interval.ms: 300000 # With a shorter interval, a restore loses less and the store gets more requests.
  bucket:
    url: s3://YOUR-BUCKET/kafka
    region: eu-central-1
    credentialsSecret: bucket
  backup:
    restore: Automatic # If the namespace is lost, applying this file again brings the newest backup back.
    historyHours: 24
