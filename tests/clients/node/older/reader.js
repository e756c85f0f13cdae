// SPDX-License-Identifier: Apache-2.0
// Reads a topic from its start with KafkaJS and read_committed, and prints each value on a line. It runs until it is killed.
//
// usage: node reader.js BOOTSTRAP TOPIC FETCH_BYTES
const { randomUUID } = require('node:crypto');
const { Kafka, logLevel } = require('kafkajs');

const [bootstrap, topic, fetchBytes] = process.argv.slice(2);

async function main() {
  // The default logger writes to standard output.
  const logCreator = () => ({ log }) => console.error(log);
  const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.WARN, logCreator });
  const consumer = kafka.consumer({ groupId: randomUUID(), maxBytesPerPartition: Number(fetchBytes), maxWaitTimeInMs: 500 });
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => console.log(message.value.toString()) });
}

main();
