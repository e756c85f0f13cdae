// SPDX-License-Identifier: Apache-2.0
// Prepares a cluster, and reads what is in it, with kafkajs: the checks share no code with the console.

import assert from "node:assert/strict";
import { load } from "./packages.js";
import { eventually, PATIENCE_MS } from "./waiting.js";

export const kafkajs = await load("kafkajs");

/** Connects to a listener without authentication. */
export async function connect(bootstrap, clientId = "checks") {
  const kafka = new kafkajs.Kafka({
    brokers: bootstrap.split(","),
    clientId,
    logLevel: kafkajs.logLevel.NOTHING,
    connectionTimeout: PATIENCE_MS,
    requestTimeout: PATIENCE_MS,
    retry: { initialRetryTime: 50, maxRetryTime: 1000, retries: 30 },
  });
  const admin = kafka.admin();
  // Keys have the partitions that Java's client gives them.
  const createPartitioner = kafkajs.Partitioners.DefaultPartitioner;
  const producer = kafka.producer({ createPartitioner, allowAutoTopicCreation: false });
  await eventually(() => Promise.all([admin.connect(), producer.connect()]));

  /** The end offset of each partition. */
  async function ends(topic) {
    const partitions = await eventually(() => admin.fetchTopicOffsets(topic));
    return partitions.sort((a, b) => a.partition - b.partition).map(({ high }) => Number(high));
  }

  /** Creates topics, and waits until all of their partitions have leaders that respond. */
  async function createTopics(names, { partitions = 3, replicas = 3, settings = {} } = {}) {
    const configEntries = Object.entries(settings).map(([name, value]) => ({ name, value: `${value}` }));
    const topics = names.map((topic) => ({
      topic,
      numPartitions: partitions,
      replicationFactor: replicas,
      configEntries,
    }));
    await eventually(() => admin.createTopics({ topics, waitForLeaders: false, timeout: PATIENCE_MS }));
    for (const name of names) await eventually(async () => assert.equal((await ends(name)).length, partitions));
  }

  /** Writes records `{key, value, headers, partition, timestamp}` to all in-sync replicas. */
  function write(topic, messages) {
    return producer.send({ topic, messages, acks: -1, timeout: PATIENCE_MS });
  }

  /** Commits an offset for each partition, for a group without members. */
  function commit(groupId, topic, offsets, metadata) {
    const partitions = offsets.map((offset, partition) => ({ partition, offset: `${offset}`, metadata }));
    const request = {
      groupId,
      groupGenerationId: -1,
      memberId: "",
      retentionTime: -1,
      topics: [{ topic, partitions }],
    };
    // kafkajs' own `setOffsets` would join the group, which takes seconds.
    return eventually(async () => (await connections.findGroupCoordinator({ groupId })).offsetCommit(request));
  }

  /** Commits the offset 0 of partition 0 with a report about a table, as a capture does. */
  function reportTable(groupId, topic, fields) {
    const report = { timeMs: Date.now(), startedMs: Date.now(), state: "Running", intervalMs: 60_000, ...fields };
    return commit(groupId, topic, [0], `odradek-capture/1 ${JSON.stringify(report)}`);
  }

  /** The committed offset of each partition, or -1. */
  async function committed(groupId, topic) {
    const [{ partitions }] = await eventually(() => admin.fetchOffsets({ groupId, topics: [topic] }));
    return partitions.sort((a, b) => a.partition - b.partition).map(({ offset }) => Number(offset));
  }

  /** The record at an offset. */
  function read(topic, partition, offset) {
    return eventually(async () => {
      await connections.addTargetTopic(topic);
      await connections.refreshMetadata();
      const { leader } = connections.findTopicPartitionMetadata(topic).find((each) => each.partitionId === partition);
      const topics = [{ topic, partitions: [{ partition, fetchOffset: `${offset}`, maxBytes: 1 << 20 }] }];
      const { responses } = await (
        await connections.findBroker({ nodeId: leader })
      ).fetch({ topics, maxWaitTime: 100 });
      return (
        responses[0].partitions[0].messages.find((each) => each.offset === `${offset}`) ?? assert.fail("no record")
      );
    });
  }

  /** Creates ACLs `[principal, permission, operation, resource type, name]`. A name that ends with `-` is a prefix. */
  function createAcls(rules) {
    const acl = rules.map(([principal, permission, operation, type, resourceName]) => ({
      principal,
      host: "*",
      permissionType: kafkajs.AclPermissionTypes[permission],
      operation: kafkajs.AclOperationTypes[operation],
      resourceType: kafkajs.AclResourceTypes[type],
      resourcePatternType: kafkajs.ResourcePatternTypes[resourceName.endsWith("-") ? "PREFIXED" : "LITERAL"],
      resourceName,
    }));
    return eventually(() => admin.createAcls({ acl }));
  }

  /** Adds a member to a group. It stays until the end of the check, and commits nothing. */
  async function join(groupId, topic) {
    const consumer = kafka.consumer({ groupId, sessionTimeout: 300_000 });
    await consumer.subscribe({ topics: [topic] });
    await consumer.run({ autoCommit: false, eachBatch: async () => {} });
  }

  const connections = kafka[Object.getOwnPropertySymbols(kafka).find((key) => /createCluster/.test(key.description))]({
    metadataMaxAge: PATIENCE_MS,
    allowAutoTopicCreation: false,
  });
  await eventually(() => connections.connect());
  return { admin, producer, ends, createTopics, write, commit, reportTable, committed, read, createAcls, join };
}
