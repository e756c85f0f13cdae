# SPDX-License-Identifier: Apache-2.0
# Writes the topic orders of the Cluster demo to an Iceberg table. The Cluster needs spec.schemaRegistry. Enter your own bucket, and
# create the Secret:
#   kubectl create secret generic lake --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
# See docs/guides/tables.md.
apiVersion: odradek.dev/v1alpha1
kind: Capture
metadata:
  name: lake
spec:
  clusterRef:
    name: demo
  topics:
  - name: orders
  storage:
    url: s3://YOUR-BUCKET/shop
    region: eu-central-1
    credentialsSecret: lake
  interval: 1m
