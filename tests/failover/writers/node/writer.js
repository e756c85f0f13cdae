// SPDX-License-Identifier: Apache-2.0

// The writer for kafkajs. src/writer.rs has the contract.

const { writeSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka } = require("kafkajs");

const [bootstrap, topic, partitions, interval] = process.argv.slice(2);
let stopped = false;
process.stdin.on("end", () => (stopped = true)).resume();

// By default the log goes to the standard output.
const logCreator =
  () =>
  ({ label, log }) =>
    console.error(label, log.message, log.error ?? "");

// Most applications wait for each record of a partition before they send the next one.
async function write(producer, partition) {
  for (let number = 0; !stopped; number++) {
    const begun = performance.now();
    try {
      await producer.send({ topic, messages: [{ partition, value: String(number) }] });
      writeSync(1, `${partition} ${number}\n`);
    } catch (error) {
      writeSync(1, `failed: partition ${partition}, record ${number}: ${error}\n`);
    }
    await sleep(Math.max(0, interval - (performance.now() - begun)));
  }
}

async function main() {
  const kafka = new Kafka({ brokers: bootstrap.split(","), logCreator });
  const producer = kafka.producer({ idempotent: true });
  await producer.connect();
  await Promise.all(Array.from({ length: Number(partitions) }, (_, partition) => write(producer, partition)));
  await producer.disconnect();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
