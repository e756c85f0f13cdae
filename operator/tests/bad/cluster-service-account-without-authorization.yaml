# needs spec.authorization
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: cluster-service-account-without-authorization}
spec:
  replicas: 1
  storage: {type: ephemeral}
  listeners: [{name: pods, port: 9093, type: internal, tls: true, authentication: {type: service-account}}]
