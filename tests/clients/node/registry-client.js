// SPDX-License-Identifier: Apache-2.0
// Writes and reads values with Confluent's or KafkaJS's client of the schema registry.
// tests/clients/registry/clients.rs describes the requests.
//
// usage: node registry-client.js confluent|kafkajs URL USER PASSWORD REQUESTS RESPONSES
const fs = require('node:fs');

const [library, url, username, password, requests, responses] = process.argv.slice(2);

function confluent() {
  const serdes = require('@confluentinc/schemaregistry');
  const protobuf = require('@bufbuild/protobuf');
  const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt');
  const basicAuthCredentials = { credentialsSource: 'USER_INFO', userInfo: `${username}:${password}` };
  const client = new serdes.SchemaRegistryClient({ baseURLs: [url], basicAuthCredentials });
  const names = { AVRO: 'Avro', JSON: 'Json', PROTOBUF: 'Protobuf' };
  const create = (format, role, config) => new serdes[names[format] + role](client, serdes.SerdeType.VALUE, config);
  const orderType = (file) =>
    protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, fs.readFileSync(file))).getMessage('shop.Order');
  return {
    async write({ topic, format, schema, descriptors, value }) {
      if (format === 'PROTOBUF') {
        const serializer = create(format, 'Serializer', { autoRegisterSchemas: true });
        const type = orderType(descriptors);
        serializer.registry.add(type);
        return serializer.serialize(topic, protobuf.fromJson(type, value));
      }
      // These serialisers take no schema: without an id, they guess one from the value.
      const useSchemaId = await client.register(`${topic}-value`, { schemaType: format, schema });
      return create(format, 'Serializer', { useSchemaId }).serialize(topic, value);
    },
    async read({ topic, format, descriptors, bytes }) {
      const value = await create(format, 'Deserializer', {}).deserialize(topic, Buffer.from(bytes));
      return format === 'PROTOBUF' ? protobuf.toJson(orderType(descriptors), value) : value;
    },
  };
}

function kafkajs() {
  const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry');
  const client = new SchemaRegistry({ host: url, auth: { username, password } });
  return {
    async write({ topic, format, schema, value }) {
      const { id } = await client.register({ type: format, schema }, { subject: `${topic}-value` });
      return client.encode(id, value);
    },
    read: ({ bytes }) => client.decode(Buffer.from(bytes)),
  };
}

async function main() {
  const client = { confluent, kafkajs }[library]();
  const refusal = (error) => ({ refused: `${error.status}: ${error.message}` });
  for (const line of fs.readFileSync(requests, 'utf8').trim().split('\n')) {
    const request = JSON.parse(line);
    const response = request.bytes ? client.read(request) : client.write(request).then((bytes) => [...bytes], refusal);
    fs.appendFileSync(responses, `${JSON.stringify(await response)}\n`);
  }
}

main();
