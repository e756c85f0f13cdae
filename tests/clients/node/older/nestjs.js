// SPDX-License-Identifier: Apache-2.0
// A NestJS service and its client exchange requests and replies over topics that do not exist yet. Any error ends the process.
//
// usage: node nestjs.js BOOTSTRAP
require('reflect-metadata');
const { Controller, Module } = require('@nestjs/common');
const { NestFactory } = require('@nestjs/core');
const { ClientKafka, MessagePattern, Transport } = require('@nestjs/microservices');
const { firstValueFrom } = require('rxjs');

const PATTERNS = ['double', 'square'];

class Calculator {
  double({ number }) {
    return 2 * number;
  }

  square({ number }) {
    return number * number;
  }
}

class Application {}

// Plain JavaScript has no syntax for these decorators.
for (const pattern of PATTERNS) {
  MessagePattern(pattern)(Calculator.prototype, pattern, Object.getOwnPropertyDescriptor(Calculator.prototype, pattern));
}
Controller()(Calculator);
Module({ controllers: [Calculator] })(Application);

async function main() {
  // A consumer that starts at the end would miss a message that is written before its first fetch.
  const options = { client: { brokers: process.argv[2].split(',') }, subscribe: { fromBeginning: true } };
  const service = await NestFactory.createMicroservice(Application, { transport: Transport.KAFKA, options });
  await service.listen();
  const client = new ClientKafka(options);
  PATTERNS.forEach((pattern) => client.subscribeToResponseOf(pattern));
  await client.connect();
  const replies = await Promise.all(PATTERNS.map((pattern) => firstValueFrom(client.send(pattern, { number: 7 }))));
  console.log(`replies: ${replies.join(', ')}`);
  await Promise.all([client.close(), service.close()]);
}

main();
