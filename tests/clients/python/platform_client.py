# SPDX-License-Identifier: Apache-2.0
"""Writes and reads partition 0 of topics with confluent-kafka and its three serialisers.

usage: platform_client.py PORT BOOTSTRAP USER PASSWORD

It takes its requests as JSON over HTTP. Each contains `topic`, `format`, `subject` and the URL `registry`.
POST /write also takes a `value` and the `id` of its schema, and returns the `offset`.
POST /read also takes the offset `from`, and returns `records`, which may be empty.
Any failure gives status 503.
"""
import base64
import functools
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

PORT, BOOTSTRAP, USER, PASSWORD = sys.argv[1:]
SETTINGS = {"bootstrap.servers": BOOTSTRAP, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": USER, "sasl.password": PASSWORD, "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 2000}
PRODUCER = Producer({**SETTINGS, "enable.idempotence": True, "message.timeout.ms": 30000})


@functools.cache
def registry(url, _topic):
    """Each topic has its own client, because the contexts have the same ids."""
    return SchemaRegistryClient({"url": url, "basic.auth.user.info": f"{USER}:{PASSWORD}", "max.retries": 0, "timeout": 10})


@functools.cache
def consumer(_topic):
    return Consumer({**SETTINGS, "group.id": "python", "enable.auto.commit": False, "auto.offset.reset": "error"})


@functools.cache
def message_class(client, subject, schema_id):
    """Stands for the class that protoc would generate for an application."""
    schemas = {"order.proto": client.get_schema(schema_id, subject, "serialized")}
    for reference in schemas["order.proto"].references:
        schemas[reference.name] = client.get_version(reference.subject, reference.version, True, "serialized").schema
    files = []
    for name, schema in schemas.items():
        files.append(descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(schema.schema_str)))
        files[-1].name = name
    return message_factory.GetMessages(files)["Order"]


def write(request, client, settings, context):
    settings = {**settings, "auto.register.schemas": False, "use.schema.id": request["id"]}
    value, results = request["value"], []
    if request["format"] == "AVRO":
        serializer = AvroSerializer(client, conf=settings)
    elif request["format"] == "JSON":
        serializer = JSONSerializer(None, client, conf=settings)
    else:
        value = json_format.ParseDict(value, message_class(client, request["subject"], request["id"])())
        serializer = ProtobufSerializer(type(value), client, settings)
    PRODUCER.produce(context.topic, serializer(value, context), partition=0, on_delivery=lambda *result: results.append(result))
    while not results:
        PRODUCER.poll(0.1)
    error, message = results[0]
    if error:
        raise KafkaException(error)
    return {"offset": message.offset()}


def read(request, client, settings, context):
    def decode(message):
        if message.error():
            raise KafkaException(message.error())
        if request["format"] == "AVRO":
            return AvroDeserializer(client, conf=settings)(message.value(), context)
        if request["format"] == "JSON":
            return JSONDeserializer(None, schema_registry_client=client, conf=settings)(message.value(), context)
        order = message_class(client, request["subject"], int.from_bytes(message.value()[1:5], "big"))
        return json_format.MessageToDict(ProtobufDeserializer(order, settings, client)(message.value(), context))

    reader = consumer(context.topic)
    reader.assign([TopicPartition(context.topic, 0, request["from"])])
    messages = reader.consume(1, 5) + reader.consume(100, 0.05)
    reader.unassign()
    return {"records": [{"offset": message.offset(), "value": decode(message)} for message in messages]}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            settings = {"subject.name.strategy": lambda _context, _record: request["subject"]}
            context = SerializationContext(request["topic"], MessageField.VALUE)
            serve = write if self.path == "/write" else read
            status, response = 200, serve(request, registry(request["registry"], request["topic"]), settings, context)
        except Exception as error:
            status, response = 503, {"error": repr(error)}
        body = json.dumps(response).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(PORT)), Handler).serve_forever()
