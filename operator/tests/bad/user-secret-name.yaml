# spec.authentication.password.secretKeyRef.name in body should match
# SPDX-License-Identifier: Apache-2.0
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: user-secret-name}
spec:
  clusterRef: {name: events}
  authentication:
    type: scram-sha-512
    password: {secretKeyRef: {name: "?watch=1", key: password}}
