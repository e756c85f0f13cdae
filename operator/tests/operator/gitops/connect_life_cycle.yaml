# SPDX-License-Identifier: Apache-2.0
# What Argo CD and Flux have to report for a Connect and its Connector, in the format of life_cycles.yaml. The worker is real.
manifests:
  Cluster:
    apiVersion: odradek.dev/v1alpha1
    kind: Cluster
    metadata: {name: events}
    spec:
      version: $VERSION
      replicas: 1
      listeners: [{name: clients, port: 9092, type: internal, authentication: {type: scram-sha-512}}]
      resources: {requests: {memory: 512Mi}}
      storage: {type: persistent-claim, volumes: [{id: 0, size: 1Gi}]}
  Connect:
    apiVersion: odradek.dev/v1alpha1
    kind: Connect
    metadata: {name: etl}
    spec: {clusterRef: {name: events}}
  Connector:
    apiVersion: odradek.dev/v1alpha1
    kind: Connector
    metadata: {name: copy}
    spec: {connectRef: {name: etl}, class: FileStreamSink, config: {topics: orders, file: /dev/null}}

start:
  step: Connect and Connector are created before the operator runs
  do: [create: [Connect, Connector]]
  expect:
    Connect: &new [Progressing, InProgress, NotReconciled]
    Connector: *new
  reason: Both tools would take a resource without conditions as healthy.

cycles:
  connect:
  - step: the Cluster is missing
    do: [startOperator: $VERSION]
    expect:
      Connect: [Progressing, InProgress, Reconciling=True/ClusterNotFound]
      Connector: [Progressing, InProgress, Reconciling=True/WorkersUnavailable]
    reason: A first sync without waves must not fail.
  - step: the Cluster and the workers' User become ready
    do: [create: [Cluster]]
    expect:
      Cluster: &ready [Healthy, Current, Ready=True/Reconciled]
      Connect: [Progressing, InProgress, Reconciling=True/Starting]
    reason: Waiting for the User needs no correction.
  - step: the worker starts
    do: [startWorkers]
    expect: {Connect: *ready, Connector: *ready}
    reason: The task runs.
  - step: the workers are scaled and rolled
    do: [change: {Connect: {replicas: 2, logging: {level: warn}}}]
    expect: {Connect: *ready}
    reason: A rollout is no failure, and does not concern a connector that keeps running.
  - step: a Secret is missing
    do: [change: {Connect: {secrets: [missing]}}]
    expect:
      Connect: [Degraded, Failed, Stalled=True/SecretMissing]
    reason: The sync fails, and the connector goes on.
  - step: a checksum is wrong
    do:
    - change:
        Connect:
          secrets: null
          plugins:
          - name: damaged
            artifacts:
            - {url: "https://example.com/damaged.jar", sha256: abababababababababababababababababababababababababababababababab}
    expect:
      Connect: [Degraded, Failed, Stalled=True/ChecksumMismatch]
    reason: Waiting cannot solve that, although the former workers are ready.
  - step: the commit is reverted
    do: [change: {Connect: {plugins: null}}]
    expect: {Connect: *ready}
    reason: The failure of the former spec must not fail the next sync.
  - step: the class is unknown
    do: [change: {Connector: {class: Typo}}]
    expect:
      Connector: [Degraded, Failed, Stalled=True/UnknownClass]
    reason: The connector runs, but not as the spec says.
  - step: a task fails
    do: [change: {Connector: {class: FileStreamSink, config: {file: /dev/null/file}}}]
    expect:
      Connector: [Progressing, InProgress, Reconciling=True/Restarting]
    reason: A restart may help. The connector itself is running, which must not count as healthy.
  - step: restarts are turned off
    do: [change: {Connector: {autoRestart: false}}]
    expect:
      Connector: [Degraded, Failed, Stalled=True/Failed]
    reason: Only the user can help now.
  - step: the setting is corrected
    do: [change: {Connector: {config: {file: /dev/null}}}]
    expect: {Connector: *ready}
    reason: The failure of the former task must not fail the next sync.
  - step: the connector is stopped
    do: [change: {Connector: {state: Stopped}}]
    expect: {Connector: *ready}
    reason: It is as the spec says. Suspended would hold back later waves.
  - step: the Connect is paused
    do: [change: {Connect: {paused: true}}]
    expect:
      Connect: &paused [Suspended, Current, Paused=True]
      Connector: *paused
    reason: The pause of a Connect holds for its Connectors.
  - step: the pause ends
    do: [change: {Connect: {paused: null}}]
    expect: {Connect: *ready, Connector: *ready}
    reason: Nothing has changed meanwhile.
  - step: the Connect is pruned first
    do: [delete: [Connect]]
    expect:
      Connect: &deleted [Missing, NotFound, (deleted)]
      Connector: [Progressing, InProgress, Reconciling=True/ConnectNotFound]
    reason: Without workers, a Connector is not healthy.
  - step: the Connector is pruned
    do: [delete: [Connector]]
    expect: {Connector: *deleted}
    reason: No finalizer waits for the workers.
