# SPDX-License-Identifier: Apache-2.0
# A queue in the Cluster demo of samples/cluster.yaml: topic, dead letter topic, group and user. See docs/guides/queues.md.
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: emails
spec:
  clusterRef:
    name: demo
  partitions: 3
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata:
  name: dlq.emails
spec:
  clusterRef:
    name: demo
  partitions: 1
  config:
    errors.deadletterqueue.group.enable: true
    retention.ms: 1209600000 # 14 days
---
apiVersion: odradek.dev/v1alpha1
kind: Group
metadata:
  name: mailers
spec:
  clusterRef:
    name: demo
  # The queue exists and reports its backlog before the first worker starts.
  queueTopics: [emails]
  config:
    # Workers also get the jobs that were written before the first of them started.
    share.auto.offset.reset: earliest
    # A worker gets no more jobs than it asks for, even if the producer wrote them in one batch.
    share.acquire.mode: record_limit
    share.retry.backoff.ms: 1000
    errors.deadletterqueue.topic.name: dlq.emails
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata:
  name: mailer
spec:
  clusterRef:
    name: demo
  authentication:
    type: scram-sha-512
  authorization:
    type: simple
    acls:
    - resource: {type: topic, name: emails}
      operations: [Read, Write]
    - resource: {type: group, name: mailers}
      operations: [Read]
    # Only the brokers write dead letters.
    - resource: {type: topic, name: dlq.emails}
      operations: [Read]
