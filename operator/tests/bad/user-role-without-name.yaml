# a role needs either name or prefix
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: user-role-without-name}
spec:
  clusterRef: {name: c}
  authentication: {type: oauth}
  authorization: {type: simple, roles: [{role: Owner}]}
