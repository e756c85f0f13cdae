// SPDX-License-Identifier: Apache-2.0
// Starts three brokers, Odradek's or Apache Kafka's, and consoles for them.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { startApacheKafka } from "./apache-kafka.js";
import { isApacheKafka, scratch } from "./check.js";
import { connect } from "./client.js";
import { run, start } from "./programs.js";
import { eventually } from "./waiting.js";

const odradek = process.env.ODRADEK_BIN;

/**
 * Starts a cluster, and returns it with a `client` (see client.js).
 *
 * - `listeners.open` has no authentication, and its clients may do everything.
 * - With `oauth: {jwksUri, issuer, audience}` there are ACLs, and the listeners `scram` and `oauth`.
 * - With `resources`, also none, there are ACLs. These belong to the Cluster `checks` of `odradek dev --file`.
 * - With `hasConsole`, `url` is a console that allows changes: the one of `odradek dev`, or one for Apache Kafka.
 * - With `hasDemo`, the shop of `odradek dev --demo` runs.
 */
export async function startCluster({ oauth, resources, settings = {}, hasConsole, hasDemo, hasAudit } = {}) {
  settings = { "offsets.topic.num.partitions": 3, ...settings };
  const options = { oauth, resources, hasConsole, hasDemo, hasAudit, settings };
  const cluster = isApacheKafka ? { listeners: await startApacheKafka(options) } : await startDev(options);
  cluster.client = await connect(cluster.listeners.open);
  await eventually(async () => assert.equal((await cluster.client.admin.describeCluster()).brokers.length, 3));
  if (hasConsole && isApacheKafka) cluster.url = (await startConsole(cluster.listeners.open, ["--allow-changes"])).url;
  return cluster;
}

function clusterResource(oauth) {
  const listener = (name, port, authentication) => ({ name, port, type: "internal", tls: false, authentication });
  const listeners = [listener("open", 9092)];
  if (oauth) listeners.push(listener("scram", 9093, { type: "scram-sha-512" }));
  if (oauth) listeners.push(listener("oauth", 9094, { type: "oauth", oauth }));
  const authorization = { type: "simple", superUsers: ["ANONYMOUS"] };
  const storage = { type: "persistent-claim", volumes: [{ id: 0, size: "1Gi" }] };
  const spec = { version: "0.1.0", replicas: 3, listeners, authorization, storage };
  return { apiVersion: "odradek.dev/v1alpha1", kind: "Cluster", metadata: { name: "checks" }, spec };
}

async function startDev({ oauth, resources, settings, hasConsole, hasDemo, hasAudit }) {
  const args = ["dev", "--brokers=3", "--racks=a,b,c", "--listen=127.0.0.1:0", "--output=json"];
  args.push(hasConsole ? "--console-port=0" : "--no-console");
  args.push(...Object.entries(settings).map(([name, value]) => `--set=${name}=${value}`));
  if (hasDemo) args.push("--demo");
  if (hasAudit) args.push("--audit");
  if (oauth || resources) {
    const file = join(scratch, "resources.yaml");
    const documents = [clusterResource(oauth), ...(resources ?? [])];
    writeFileSync(file, documents.map((each) => JSON.stringify(each)).join("\n---\n"));
    args.push(`--file=${file}`);
  }
  const dev = start("odradek-dev", odradek, args);
  const ready = JSON.parse(await dev.nextLine());
  return {
    listeners: oauth ? ready.listeners : { open: ready.bootstrapServers },
    url: ready.console && new URL(ready.console).origin,
    registry: ready.schemaRegistry,
    bucket: ready.tieredStorage,
    /** Runs `odradek dev broker` with these arguments. */
    broker: (...words) => run(odradek, ["dev", "broker", ...words.map(String), `--control=${ready.control}`]),
  };
}

let consoles = 0;

/** Starts `odradek console`, and returns its process with its `url`. */
export async function startConsole(bootstrap, args = [], port = 0) {
  const common = ["console", `--bootstrap-server=${bootstrap}`, `--listen=127.0.0.1:${port}`];
  const child = start(`console-${++consoles}`, odradek, [...common, ...args]);
  let address;
  while (!address) address = /http:\/\/[^\s/]+:(\d+)/.exec(await child.nextLine());
  return Object.assign(child, { url: `http://localhost:${address[1]}` });
}
