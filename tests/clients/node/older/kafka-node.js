// SPDX-License-Identifier: Apache-2.0
// Writes the records that tests/clients/tests/clients/legacy_clients.rs describes with kafka-node.
//
// usage: node kafka-node.js BOOTSTRAP NAME CODEC...
const { once } = require('node:events');
const { promisify } = require('node:util');
const { KafkaClient, KeyedMessage, Producer } = require('kafka-node');

const [kafkaHost, name, ...codecs] = process.argv.slice(2);

function message(number) {
  const key = number % 10 === 3 ? null : `key-${number}`;
  const value = number % 10 === 7 ? null : `value-${number}`.repeat(3 * number + 1);
  return Object.assign(new KeyedMessage(key, value), { timestamp: 1_700_000_000_000 + ((number * 37) % 100) });
}

async function main() {
  const client = new KafkaClient({ kafkaHost });
  const producer = new Producer(client);
  await once(producer, 'ready');
  for (const codec of codecs) {
    const messages = Array.from({ length: 100 }, (_, number) => message(number));
    const attributes = ['none', 'gzip'].indexOf(codec);
    await promisify(producer.send).call(producer, [{ topic: `${name}-${codec}`, partition: 0, messages, attributes }]);
  }
  client.close();
}

main();
