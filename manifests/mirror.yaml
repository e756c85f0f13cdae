# SPDX-License-Identifier: Apache-2.0
# Copies topics and their groups' offsets from another Kafka cluster into the Cluster demo. Enter the address of your source, and
# create the Secret:
#   kubectl create secret generic migration --from-literal=username=... --from-literal=password=... --from-file=ca.crt
# See docs/guides/mirror-resource.md.
apiVersion: odradek.dev/v1alpha1
kind: Mirror
metadata:
  name: old
spec:
  clusterRef:
    name: demo
  source:
    bootstrapServers: kafka.example.com:9093
    tls: true
    authentication:
      type: scram-sha-512
    secretName: migration
  topics:
    include: [orders, "shop.*"]
    exclude: ["shop.tmp*"]
  bytesPerSecond: 50Mi
