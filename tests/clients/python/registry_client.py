# SPDX-License-Identifier: Apache-2.0
"""Writes and reads values with the three serialisers of confluent-kafka.

usage: registry_client.py URL USER PASSWORD REQUESTS RESPONSES

tests/clients/registry/clients.rs describes the requests.
"""
import json
import sys
from pathlib import Path

from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory


def message_class(request):
    files = descriptor_pb2.FileDescriptorSet.FromString(Path(request["descriptors"]).read_bytes())
    return message_factory.GetMessages(files.file)["shop.Order"]


def write(client, request, context):
    value = request["value"]
    if request["format"] == "AVRO":
        serializer = AvroSerializer(client, request["schema"])
    elif request["format"] == "JSON":
        serializer = JSONSerializer(request["schema"], client)
    else:
        value = json_format.ParseDict(value, message_class(request)())
        serializer = ProtobufSerializer(type(value), client)
    try:
        return list(serializer(value, context))
    except SchemaRegistryError as error:
        return {"refused": str(error)}


def read(client, request, context):
    record = bytes(request["bytes"])
    if request["format"] == "AVRO":
        return AvroDeserializer(client)(record, context)
    if request["format"] == "JSON":
        return JSONDeserializer(None, schema_registry_client=client)(record, context)
    deserializer = ProtobufDeserializer(message_class(request), schema_registry_client=client)
    return json_format.MessageToDict(deserializer(record, context))


def main(url, user, password, requests, responses):
    client = SchemaRegistryClient({"url": url, "basic.auth.user.info": f"{user}:{password}"})
    with open(responses, "w", encoding="utf-8") as output:
        for request in map(json.loads, Path(requests).read_bytes().splitlines()):
            respond = read if "bytes" in request else write
            context = SerializationContext(request["topic"], MessageField.VALUE)
            print(json.dumps(respond(client, request, context)), file=output)


main(*sys.argv[1:])
