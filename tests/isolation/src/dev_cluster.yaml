# For `odradek dev -f`: the accounts, topics and listeners that the check of isolation also creates for odradek-broker.
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: isolation}
spec:
  version: 0.1.0
  replicas: 1
  listeners:
  - {name: scram, port: 19292, type: internal, tls: false, authentication: {type: scram-sha-512}}
  - {name: plain, port: 19293, type: internal, tls: true, authentication: {type: plain}}
  - {name: certs, port: 19294, type: internal, tls: true, authentication: {type: tls}}
  authorization: {type: simple}
  config: {errors.deadletterqueue.topic.name.prefix: own-}
  clientMetrics: {}
  storage: {type: persistent-claim, volumes: [{id: 0, size: 1Gi}]}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {name: public}
spec: {clusterRef: {name: isolation}, partitions: 50}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {name: victim}
spec: {clusterRef: {name: isolation}, partitions: 1}
---
apiVersion: v1
kind: Secret
metadata: {name: passwords}
stringData: {all: isolation-test-1}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: outsider}
spec:
  clusterRef: {name: isolation}
  authentication: {type: scram-sha-512, password: {secretKeyRef: {name: passwords, key: all}}}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: writer}
spec:
  clusterRef: {name: isolation}
  authentication: {type: scram-sha-512, password: {secretKeyRef: {name: passwords, key: all}}}
  authorization: {type: simple, acls: [{resource: {type: topic, name: public}, operations: [Write]}]}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: victim}
spec:
  clusterRef: {name: isolation}
  authentication: {type: scram-sha-512, password: {secretKeyRef: {name: passwords, key: all}}}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: victim, patternType: prefix}, operations: [All]}
    - {resource: {type: transactionalId, name: victim, patternType: prefix}, operations: [All]}
    - {resource: {type: group, name: victim, patternType: prefix}, operations: [All]}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: member}
spec:
  clusterRef: {name: isolation}
  authentication: {type: scram-sha-512, password: {secretKeyRef: {name: passwords, key: all}}}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: own-, patternType: prefix}, operations: [All]}
    - {resource: {type: group, name: own-, patternType: prefix}, operations: [All]}
    - {resource: {type: transactionalId, name: own-, patternType: prefix}, operations: [All]}
    - {resource: {type: topic, name: public}, operations: [Read]}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: certified}
spec:
  clusterRef: {name: isolation}
  authentication: {type: tls}
