// SPDX-License-Identifier: Apache-2.0
// Apache Kafka's brokers and tools, from the jars of `tools/setup/install clients`.

import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { scratch } from "./check.js";
import { checkout } from "./packages.js";
import { freePort, run, start } from "./programs.js";

function jars() {
  const folder = execFileSync(join(checkout, "tools/setup/clients.sh"), ["--jars"], { encoding: "utf8" }).trim();
  return readdirSync(folder).map((name) => join(folder, name));
}

/** The options of a JVM that starts quickly and may fetch keys or tokens from `url`. */
function javaOptions(classpath, url) {
  return [
    ...["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", classpath.join(delimiter)],
    `-Dlog4j2.configurationFile=${join(checkout, "tools/setup/jars/log4j2.xml")}`,
    `-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=${url ?? ""}`,
  ];
}

/** Writes a file of Java properties, and returns its path. */
export function writeProperties(name, properties) {
  const path = join(scratch, `${name}.properties`);
  writeFileSync(
    path,
    Object.entries(properties)
      .map(([key, value]) => `${key}=${value}\n`)
      .join(""),
  );
  return path;
}

const SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule";
export const OAUTH_CLASSES = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";

/** The settings of a client of the listener `scram`. */
export const scramSettings = (name, password) => ({
  "security.protocol": "SASL_PLAINTEXT",
  "sasl.mechanism": "SCRAM-SHA-512",
  "sasl.jaas.config": `${SCRAM_MODULE} required username="${name}" password="${password}";`,
});

/** The settings of a client of the listener `oauth`, but for its token. */
export const OAUTH_LISTENER = { "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER" };

function securityProperties({ jwksUri, issuer, audience }) {
  return {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "listener.name.scram.sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "listener.name.scram.scram-sha-512.sasl.jaas.config": `${SCRAM_MODULE} required;`,
    "listener.name.oauth.sasl.enabled.mechanisms": "OAUTHBEARER",
    "listener.name.oauth.oauthbearer.sasl.jaas.config": `${OAUTH_CLASSES}LoginModule required;`,
    "listener.name.oauth.oauthbearer.sasl.server.callback.handler.class": `${OAUTH_CLASSES}ValidatorCallbackHandler`,
    "sasl.oauthbearer.jwks.endpoint.url": jwksUri,
    "sasl.oauthbearer.expected.issuer": issuer,
    "sasl.oauthbearer.expected.audience": audience.join(),
  };
}

/** Starts three combined nodes, and returns the addresses of each listener. See `startCluster` for the options. */
export async function startApacheKafka({ oauth, settings }) {
  const ids = [0, 1, 2];
  const addresses = {};
  for (const name of ["controller", "open", ...(oauth ? ["scram", "oauth"] : [])]) {
    addresses[name] = [];
    for (const id of ids) addresses[name][id] = `127.0.0.1:${await freePort()}`;
  }
  const java = javaOptions(jars(), oauth?.jwksUri);
  const startNode = async (id) => {
    const file = writeProperties(`kafka-${id}`, {
      "process.roles": "broker,controller",
      "node.id": id,
      "broker.rack": "abc"[id],
      "log.dirs": join(scratch, `kafka-${id}`),
      listeners: Object.entries(addresses).map(([name, all]) => `${name.toUpperCase()}://${all[id]}`),
      "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,OPEN:PLAINTEXT,SCRAM:SASL_PLAINTEXT,OAUTH:SASL_PLAINTEXT",
      "inter.broker.listener.name": "OPEN",
      "controller.listener.names": "CONTROLLER",
      "controller.quorum.voters": addresses.controller.map((address, voter) => `${voter}@${address}`),
      "log.cleaner.dedupe.buffer.size": 1 << 23,
      ...(oauth && securityProperties(oauth)),
      ...settings,
    });
    await run("java", [...java, "kafka.tools.StorageTool", "format", "-t", "QVY0ZmRzZmRzZmRzZmRzZg", "-c", file]);
    start(`kafka-${id}`, "java", [...java, "kafka.Kafka", file]).stdout.resume();
  };
  await Promise.all(ids.map(startNode));
  return Object.fromEntries(Object.entries(addresses).map(([name, all]) => [name, all.join()]));
}

const TOOLS = {
  topics: "org.apache.kafka.tools.TopicCommand",
  configs: "org.apache.kafka.tools.ConfigCommand",
  acls: "org.apache.kafka.tools.AclCommand",
  "client-metrics": "org.apache.kafka.tools.ClientMetricsCommand",
  "consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
  "console-producer": "org.apache.kafka.tools.ConsoleProducer",
  "console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
  "reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
};

/** Starts `kafka-NAME.sh` in a JVM of its own, for a tool that keeps running. */
export const startTool = (name, args) => start(name, "java", [...javaOptions(jars()), TOOLS[name], ...args]);

/**
 * Starts one JVM for Kafka's tools, which may read a token from `tokenUrl`. Returns `tool(name, args, input)`, which
 * runs `kafka-NAME.sh` and returns `{status, output, errors}`. Runs must not overlap.
 */
export async function startTools(tokenUrl) {
  const isTools = (path) => /kafka-tools-\d[^/]*$/.test(path);
  const all = jars();
  const source = join(checkout, "tests/clients/java/ToolRunner.java");
  await run("javac", ["-nowarn", "-proc:none", "-d", scratch, "-cp", all.join(delimiter), source]);
  const options = javaOptions([scratch, ...all.filter((path) => !isTools(path))], tokenUrl);
  const runner = start("tools", "java", [...options, "ToolRunner", all.find(isTools)]);
  const files = ["input", "output", "errors"].map((name) => join(scratch, `tool-${name}`));
  return async (name, args, input = "") => {
    writeFileSync(files[0], input);
    runner.stdin.write(`${[...files, TOOLS[name], ...args].join("\t")}\n`);
    const status = Number((await runner.nextLine()).replace("exit ", ""));
    return { status, output: readFileSync(files[1], "utf8"), errors: readFileSync(files[2], "utf8") };
  };
}
