// SPDX-License-Identifier: Apache-2.0
// Client metrics (KIP-714) from end to end. Kafka's console producer and a consumer with librdkafka, neither of which has any
// setting for metrics, appear with their own figures in the console and at a real OpenTelemetry Collector.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { startTool, startTools } from "./harness/apache-kafka.js";
import { openPage } from "./harness/browser.js";
import { check, results, scratch } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { faultsInViews } from "./harness/layout.js";
import { checkout } from "./harness/packages.js";
import { freePort, run, serve, start } from "./harness/programs.js";
import { eventually } from "./harness/waiting.js";

/** The client ids. The first one is the default of Kafka's tool. */
const [PRODUCER, CONSUMER] = ["console-producer", "billing-worker"];
const CONSUMER_PROGRAM = `
import sys
from confluent_kafka import Consumer
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "billing", "client.id": "${CONSUMER}"})
consumer.subscribe(["orders"])
while True:
    consumer.poll(1)
`;

/** The path that a script of tools/setup prints. */
function pathFrom(script, argument) {
  const options = { encoding: "utf8", stdio: ["ignore", "pipe", "inherit"] };
  return execFileSync(join(checkout, "tools/setup", script), [argument], options).trim();
}
const collectorProgram = pathFrom("tool", "otel-collector");

const labelsOf = ({ attributes }) => Object.fromEntries(attributes.map(({ key, value }) => [key, value.stringValue]));

/** Starts a collector that passes what it has decoded on to this process, as JSON. `points` collects that. */
async function startCollector() {
  const points = [];
  const sink = await serve(async (request, response) => {
    for (const { resource, scopeMetrics } of (await json(request)).resourceMetrics) {
      for (const { name, gauge, sum } of scopeMetrics.flatMap((scope) => scope.metrics)) {
        const common = { name, temporality: sum?.aggregationTemporality, ...labelsOf(resource) };
        points.push(...(gauge ?? sum).dataPoints.map((point) => ({ ...common, value: point.asDouble })));
      }
    }
    response.end();
  });
  const endpoint = `127.0.0.1:${await freePort()}`;
  const configuration = {
    receivers: { otlp: { protocols: { http: { endpoint } } } },
    exporters: { otlp_http: { endpoint: `http://127.0.0.1:${sink.port}`, encoding: "json", compression: "none" } },
    service: {
      telemetry: { metrics: { level: "none" } },
      pipelines: { metrics: { receivers: ["otlp"], exporters: ["otlp_http"] } },
    },
  };
  const file = join(scratch, "collector.yaml");
  writeFileSync(file, JSON.stringify(configuration));
  start("collector", collectorProgram, [`--config=${file}`]);
  const url = `http://${endpoint}`;
  await eventually(() => fetch(url));
  return { url, points };
}

check("unchanged clients appear with their own figures", async ({ browser, step }) => {
  const collector = await startCollector();
  const settings = {
    "client.metrics.enable": true,
    "client.metrics.interval.ms": 1000,
    "client.metrics.otlp.endpoint": collector.url,
  };
  const cluster = await startCluster({ settings, hasConsole: true });
  const bootstrap = ["--bootstrap-server", cluster.listeners.open];
  await cluster.client.createTopics(["orders"]);
  const producer = startTool("console-producer", [...bootstrap, "--topic", "orders"]);
  setInterval(() => producer.stdin.write("an order\n"), 100);
  const consumer = start("consumer", pathFrom("clients.sh", "--python"), ["-c", CONSUMER_PROGRAM, bootstrap[1]]);
  const page = await openPage(browser, cluster);

  const rowOf = (client) => page.locator("tbody tr", { hasText: client });
  const cell = (client, column) => rowOf(client).locator(`[data-label="${column}"]`);
  /** Waits until the collector has received a value above zero. */
  const received = (client, metric) =>
    eventually(() => {
      const name = `org.apache.kafka.${metric}`;
      const point = collector.points.find((each) => each.client_id === client && each.name === name && each.value > 0);
      return point ?? assert.fail(`none of ${collector.points.length} points is ${name} of ${client}`);
    });

  await step("the console shows their accounts, libraries and figures", async () => {
    await page.goto("/");
    await page.getByRole("link", { name: "Clients", exact: true }).click();
    // The page updates itself.
    for (const [client, column, expected] of [
      [PRODUCER, "Account", /^User:ANONYMOUS$/],
      [PRODUCER, "Library", /^apache-kafka-java \d/],
      [PRODUCER, "Produce latency", /[1-9].* ms/],
      [PRODUCER, "Records/s", /[1-9]/],
      [PRODUCER, "Errors/s", /^0$/],
      [CONSUMER, "Library", /rdkafka/],
      [CONSUMER, "Fetch latency", /[1-9].* ms/],
    ]) {
      await eventually(async () => assert.match(await cell(client, column).textContent(), expected));
    }
    assert.deepEqual(await faultsInViews(page, join(results, "clients")), []);
  });

  await step("the command line shows them too", async () => {
    const text = await run(process.env.ODRADEK_BIN, ["client", "list", "--slowest", ...bootstrap]);
    assert.match(text, new RegExp(`${PRODUCER} .*\\dms.*\\n.*${CONSUMER} .*\\dms`));
  });

  await step("the collector receives their metrics, with their identities", async () => {
    const produced = await received(PRODUCER, "producer.request.latency.avg");
    assert.deepEqual([produced.principal, produced.client_software_name], ["User:ANONYMOUS", "apache-kafka-java"]);
    assert.equal((await received(CONSUMER, "consumer.fetch.manager.fetch.latency.avg")).group_id, "billing");
    const { temporality } = await received(PRODUCER, "producer.connection.creation.total");
    assert.equal(temporality, 2, "sums are cumulative");
  });

  await step("kafka-client-metrics.sh makes the running producer push more", async () => {
    const tool = await startTools();
    const manage = async (...words) => {
      const { status, output, errors } = await tool("client-metrics", [...bootstrap, ...words]);
      assert.equal(status, 0, output + errors);
      return output;
    };
    assert.ok(!collector.points.some(({ name }) => name.includes("batch.size")));
    await manage("--alter", "--name", "everything", "--metrics", "*", "--match", "client_id=console-.*");
    await received(PRODUCER, "producer.batch.size.avg");
    await eventually(async () => assert.match(await manage("--describe"), /match=client_id=console-/));
    await manage("--delete", "--name", "everything");
    await eventually(async () => assert.doesNotMatch(await manage("--list"), /everything/));
  });

  await step("a client that has ended leaves the list", async () => {
    consumer.kill("SIGKILL");
    await eventually(async () => assert.equal(await rowOf(CONSUMER).count(), 0));
    assert.deepEqual(page.alarms, []);
  });
});
