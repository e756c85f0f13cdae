# username is the name in the token
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: user-reserved-name}
spec:
  clusterRef: {name: c}
  authentication: {type: oauth, username: "system:serviceaccount:other:shop"}
