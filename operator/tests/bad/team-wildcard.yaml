# group is the name of one group
apiVersion: odradek.dev/v1alpha1
kind: Team
metadata: {name: team-wildcard}
spec:
  clusterRef: {name: c}
  group: "*"
  authorization: {type: simple}
