# SPDX-License-Identifier: Apache-2.0
# What Argo CD and Flux have to report in each step of eleven life cycles, and why.
#
# `expect` has, for each kind: the health in Argo CD, the result of kstatus, and a part of a condition that marks the end of
# the step. A kind without an entry keeps its results in all versions that it has during the step.
manifests:
  Cluster:
    apiVersion: odradek.dev/v1alpha1
    kind: Cluster
    metadata: {name: events}
    spec:
      version: $VERSION
      replicas: 3
      listeners: [{name: clients, port: 9092, type: internal, authentication: {type: scram-sha-512}}]
      resources: {requests: {memory: 512Mi}}
      storage: {type: persistent-claim, volumes: [{id: 0, size: 1Gi}]}
  Topic:
    apiVersion: odradek.dev/v1alpha1
    kind: Topic
    metadata: {name: orders}
    spec: {clusterRef: {name: events}, partitions: 3}
  User:
    apiVersion: odradek.dev/v1alpha1
    kind: User
    metadata: {name: shop}
    spec: {clusterRef: {name: events}, authentication: {type: scram-sha-512}}

start:
  step: all resources are created at once
  do: [startOperator: $VERSION, create: [Cluster, Topic, User]]
  expect:
    Cluster: &ready [Healthy, Current, Ready=True/Reconciled]
    Topic: *ready
    User: *ready
  reason: A first sync without waves must not fail.

cycles:
  creation:
  - step: Topic and User are created before the operator runs
    do: [create: [Topic, User]]
    expect:
      Topic: &new [Progressing, InProgress, NotReconciled]
      User: *new
    reason: Both tools would take a resource without conditions as healthy.
    testdata: {Topic: topic_new}
  - step: the operator starts
    do: [startOperator: $VERSION]
    expect:
      Topic: &no-cluster [Progressing, InProgress, ClusterNotFound]
      User: *no-cluster
    reason: The order of a sync is arbitrary, so a missing Cluster is no failure.
    testdata: {User: user_without_cluster}
  - step: the Cluster is created, and its pods are pending
    do: [fault: PodsDoNotStart, create: [Cluster]]
    expect:
      Cluster: [Progressing, InProgress, Ready=False/Creating]
      Topic: &no-broker [Progressing, InProgress, ClusterNotAvailable]
      User: *no-broker
    reason: Applications in later waves must not start yet.
  - step: the pods start
    do: [endFault]
    expect: {Cluster: *ready, Topic: *ready, User: *ready}
    reason: Clients can connect, log in and use the topic.
    testdata: {Cluster: cluster_ready, Topic: topic_ready, User: user_ready}

  change:
  - step: all specs change while no operator runs
    do:
    - formCluster
    - stopOperator
    - change: {Cluster: {config: {num.partitions: 6}}, Topic: {partitions: 6}, User: {quotas: {producerByteRate: 1000000}}}
    expect:
      Cluster: &outdated [Progressing, InProgress, Ready=True/Reconciled]
      Topic: *outdated
      User: *outdated
    reason: Ready=True is about the previous generation.
    testdata: {Cluster: cluster_new_generation}
  - step: the operator restarts the first broker
    do: [fault: PodsDoNotStart, startOperator: $VERSION]
    expect:
      Cluster: [Progressing, InProgress, 2 of 3 brokers are ready]
      Topic: *ready
      User: *ready
    reason: A rolling restart is neither complete nor a failure. The other brokers apply the other changes.
    testdata: {Cluster: cluster_rolling}
  - step: the rollout continues
    do: [endFault]
    expect: {Cluster: *ready}
    reason: All brokers have the new setting.
  - step: an autoscaler adds a broker, whose pod is pending
    do: [fault: PodsDoNotStart, change: {Cluster: {replicas: 4}}]
    expect:
      Cluster: [Progressing, InProgress, Ready=False/Scaling]
    reason: The new broker does not run yet.
  - step: the new broker starts
    do: [endFault]
    expect: {Cluster: *ready}
    reason: All four brokers are ready.

  refusal:
  - step: Cluster and Topic get an unknown setting, and no listener accepts the User
    do:
    - change:
        Cluster: {config: {log.retention.days: 1}}
        Topic: {config: {retention.days: 1}}
        User: {authentication: {type: tls}}
    expect:
      Cluster: &invalid [Degraded, Failed, Stalled=True/InvalidConfig]
      Topic: *invalid
      User: [Degraded, Failed, Stalled=True/NoListener]
    reason: Waiting does not help, so the sync has to fail at once, with the name of the field.
    testdata: {Cluster: cluster_refused, Topic: topic_refused, User: user_refused}
  - step: the commit is reverted while no operator runs
    do:
    - stopOperator
    - change: {Cluster: {config: null}, Topic: {config: null}, User: {authentication: {type: scram-sha-512}}}
    expect:
      Cluster: &corrected [Progressing, InProgress, Stalled=True]
      Topic: *corrected
      User: *corrected
    reason: The refusal of the previous generation must not fail the sync of the correction.
  - step: the operator starts
    do: [startOperator: $VERSION]
    expect: {Cluster: *ready, Topic: *ready, User: *ready}
    reason: A revert is all that it takes.

  pause:
  - step: the Cluster is paused, and a setting changes
    do: [formCluster, change: {Cluster: {paused: true, config: {num.partitions: 6}}}]
    expect:
      Cluster: &paused [Suspended, Current, Paused=True]
      Topic: *paused
      User: *paused
    reason: >-
      Clients can work. kstatus has no result for a pause, and any other one than Current would block all dependent
      Kustomizations.
    testdata: {Cluster: cluster_paused}
  - step: Topic and User change during the pause
    do: [change: {Topic: {partitions: 6}, User: {quotas: {producerByteRate: 1000000}}}]
    expect: {Topic: *paused, User: *paused}
    reason: The pause of a Cluster holds for its Topics and Users, although their specs do not say so.
    testdata: {Topic: topic_paused}
  - step: a broker fails during the pause
    do: [fault: PodsDoNotStart, deletePods: [1]]
    expect:
      Cluster: [Suspended, InProgress, broker 1 is Starting]
    reason: A pause must not hide an outage.
  - step: the broker returns
    do: [endFault]
    expect:
      Cluster: [Suspended, Current, Ready=True/Reconciled]
    reason: The pause still holds.
  - step: only the rollout stays paused
    do: [change: {Cluster: {paused: null, rollout: {paused: true}}}]
    expect:
      Cluster: [Suspended, InProgress, Ready=False/Paused]
      Topic: &resumed [Healthy, Current, Reconciling=False/Reconciled]
      User: *resumed
    reason: Like a paused Deployment, the Cluster has a change that it has not rolled out.
    testdata: {Cluster: cluster_rollout_paused}
  - step: the rollout is resumed
    do: [change: {Cluster: {rollout: null}}]
    expect: {Cluster: *ready}
    reason: All brokers have the setting that changed during the pause.
  - step: a setting changes while no maintenance window is open
    do: [change: {Cluster: {maintenance: {windows: [$CLOSED_WINDOW]}, config: {num.partitions: 9}}}]
    expect:
      Cluster: [Healthy, Current, Ready=True/WaitingForMaintenanceWindow]
    reason: The wait can last for days, and any other result would block later sync waves and dependent Kustomizations.
  - step: the maintenance windows are removed
    do: [change: {Cluster: {maintenance: null}}]
    expect: {Cluster: *ready}
    reason: All brokers have the setting that was waiting.

  outage:
  - step: a partition has no leader
    do: [formCluster, fault: PartitionOffline]
    expect:
      Cluster: [Progressing, InProgress, Ready=False/PartitionsOffline]
    reason: Not healthy, although all pods are ready. No commit has caused it, so it must not fail a sync.
    testdata: {Cluster: cluster_outage}
  - step: the partition has a leader again
    do: [endFault]
    expect: {Cluster: *ready}
    reason: The Cluster recovers without a sync.
  - step: all brokers are down
    do: [fault: PodsDoNotStart, deletePods: [0, 1, 2]]
    expect:
      Cluster: [Progressing, InProgress, 0 of 3 brokers are ready]
    reason: Only the Cluster reports the outage. Thousands of Topics and Users have not changed.
  - step: Topic and User change during the outage
    do: [change: {Topic: {partitions: 6}, User: {quotas: {producerByteRate: 1000000}}}]
    expect: {Topic: *no-broker, User: *no-broker}
    reason: No broker has the changes.
  - step: the brokers return
    do: [endFault]
    expect: {Cluster: *ready, Topic: *ready, User: *ready}
    reason: All recover without a sync.

  lost-node:
  - step: a node does not respond, and Kubernetes has not noticed it yet
    do: [formCluster, fault: {LostNode: 2}]
    expect:
      Cluster: [Progressing, InProgress, broker 2 is Fenced]
    reason: The pod is still ready, but the Cluster has lost a broker. The node may return.
  - step: Kubernetes evicts the pod, which cannot end
    do: [deletePods: [2]]
    expect:
      Cluster: [Progressing, InProgress, broker 2 is Stopping]
    reason: Nothing in Git is wrong, and the other brokers serve the clients.
  - step: a Topic changes meanwhile
    do: [change: {Topic: {config: {retention.ms: 3600000}}}]
    expect: {Topic: *ready}
    reason: A lost node must not block the changes of other teams.
  - step: the node is declared out of service, and the pod is replaced
    do: [endFault]
    expect: {Cluster: *ready}
    reason: All brokers are ready again.

  old-version:
  - step: the operator is updated to the next minor version
    do: [formCluster, stopOperator, startOperator: $NEXT_MINOR]
    expect:
      Cluster: [Healthy, Current, UpgradeAvailable=True]
    reason: An update of the operator must not change the health of any Cluster that it supports.
    testdata: {Cluster: cluster_old_version}
  - step: the operator is updated once more
    do: [stopOperator, startOperator: $SECOND_NEXT_MINOR]
    expect:
      Cluster: [Degraded, Failed, Stalled=True/UnsupportedVersion]
    reason: The operator does not support the version any more, and only a commit changes that.
  - step: the Cluster skips a minor version
    do: [change: {Cluster: {version: $SECOND_NEXT_MINOR}}]
    expect:
      Cluster: [Degraded, Failed, Stalled=True/SkippedVersion]
    reason: The brokers keep their version, so the sync must not succeed.
  - step: the Cluster gets the next minor version
    do: [change: {Cluster: {version: $NEXT_MINOR}}]
    expect: {Cluster: *ready}
    reason: The upgrade is an ordinary rolling restart.

  failed-growth:
  - step: the volumes have to grow, but their StorageClass does not allow it
    do: [formCluster, change: {Cluster: {storage: {volumes: [{id: 0, size: 2Gi}]}}}]
    expect:
      Cluster: [Degraded, Failed, Stalled=True/Rejected]
    reason: The API server refuses the new size until the spec or the class changes.
  - step: the commit is reverted
    do: [change: {Cluster: {storage: {volumes: [{id: 0, size: 1Gi}]}}}, allowExpansion]
    expect: {Cluster: *ready}
    reason: The API server has to accept the smaller size, or the whole repository would be blocked.
  - step: the class allows the growth, but the driver does not complete it
    do: [change: {Cluster: {storage: {volumes: [{id: 0, size: 2Gi}]}}}]
    expect:
      Cluster: &resizing [Progressing, InProgress, Ready=False/Resizing]
    reason: The volumes do not have the size yet, and a growth may take hours.
  - step: this commit is reverted too
    do: [change: {Cluster: {storage: {volumes: [{id: 0, size: 1Gi}]}}}]
    expect: {Cluster: *ready}
    reason: The volumes have the size in Git, whatever their claims request.
  - step: the growth is tried again
    do: [change: {Cluster: {storage: {volumes: [{id: 0, size: 3Gi}]}}}]
    expect: {Cluster: *resizing}
    reason: The volumes do not have the size yet.
  - step: the driver completes it
    do: [completeExpansion]
    expect: {Cluster: *ready}
    reason: The volumes have the size in Git.

  deletion:
  - step: Cluster and Topic get the policy Delete
    do: [formCluster, change: {Cluster: {deletionPolicy: Delete}, Topic: {deletionPolicy: Delete}}]
    expect: {Cluster: *ready, Topic: *ready}
    reason: The finalizers change nothing else.
  - step: Topic and User are pruned while the brokers are unreachable
    do: [fault: BrokersUnreachable, delete: [Topic, User]]
    expect:
      Cluster: [Progressing, InProgress, Ready=False/Unreachable]
      Topic: [Progressing, Terminating, DeletionFailed]
      User: &deleted [Missing, NotFound, (deleted)]
    reason: The topic still exists. The operator revokes the access of the User later.
  - step: the brokers are reachable again
    do: [endFault]
    expect: {Cluster: *ready, Topic: *deleted}
    reason: The deletion completes without a sync.
  - step: the Cluster is pruned, and its brokers are stopping
    do: [fault: PodsDoNotEnd, delete: [Cluster]]
    expect:
      Cluster: [Progressing, Terminating, StoppingBrokers]
    reason: The tools have to wait before they prune the operator, which deletes the volumes.
    testdata: {Cluster: cluster_deleting}
  - step: the brokers have stopped
    do: [endFault]
    expect: {Cluster: *deleted}
    reason: No finalizer stays.

  restore:
  - step: the Cluster is lost, and its volumes stay
    do: [formCluster, delete: [Cluster], waitUntilPodsAreGone]
    expect: {Cluster: *deleted, Topic: *no-cluster, User: *no-cluster}
    reason: Without a Cluster, a Topic or User is not healthy.
  - step: Topic and User are lost too
    do: [delete: [Topic, User]]
    expect: {Topic: *deleted, User: *deleted}
    reason: With the default policy, no finalizer waits for the Cluster.
  - step: all are restored from a backup that has their status, before the operator runs
    do: [stopOperator, restore: {Cluster: {replicas: 2}, Topic: {}, User: {}}]
    expect: {Cluster: *new, Topic: *new, User: *new}
    reason: The status in a backup says nothing about the present.
  - step: the operator finds more volumes than brokers, as after an autoscaler has added some
    do: [startOperator: $VERSION]
    expect:
      Cluster: [Degraded, Failed, Stalled=True/VolumesFound]
      Topic: *no-broker
      User: *no-broker
    reason: Fewer brokers would lack records. The user has to correct spec.replicas.
  - step: spec.replicas is corrected
    do: [change: {Cluster: {replicas: 3}}]
    expect: {Cluster: *ready, Topic: *ready, User: *ready}
    reason: The brokers run on the old volumes, and the Topic has taken over its topic.

  blocked-restore:
  - step: the Cluster is lost
    do: [delete: [Cluster], waitUntilPodsAreGone]
    expect: {Cluster: *deleted, Topic: *no-cluster, User: *no-cluster}
    reason: Without a Cluster, a Topic or User is not healthy.
  - step: it is applied again, and its brokers find a backup of its name
    do: [fault: RestoreBlocked, restore: {Cluster: {bucket: {url: "s3://backups"}, backup: {}}}]
    expect:
      Cluster: [Degraded, Failed, Stalled=True/RestoreBlocked]
      Topic: *no-broker
      User: *no-broker
    reason: No wait ends this. A person has to choose between the backup and an empty cluster.
  - step: the spec asks for the restore
    do: [fault: RestoreRunning, change: {Cluster: {backup: {restore: Automatic}}}]
    expect: {Cluster: [Progressing, InProgress, Ready=False/Restoring]}
    reason: A restore may take hours, and applications in later waves must not start before its end.
  - step: the restore ends
    do: [endFault]
    expect: {Cluster: *ready, Topic: *ready, User: *ready}
    reason: The field that has asked for the restore can stay in Git.
  - step: an earlier moment is requested from the running Cluster
    do: [change: {Cluster: {restoreFrom: {at: "2026-08-01T12:00:00Z"}}}]
    expect: {Cluster: [Degraded, Failed, Stalled=True/RestoreIgnored]}
    reason: The commit has had no effect, so it must not look like a success.
