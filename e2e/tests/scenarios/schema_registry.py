# SPDX-License-Identifier: Apache-2.0
"""A client with Confluent's serialisers that knows only the files of a User's Secret, in its working directory.

Each round registers a new version, writes a record, and reads it with a client that has no cache. Nothing is retried but by the
libraries. In the folder of the argument, the first round creates `started`, and `stop` makes the next one the last.
Prints the number of rounds.
"""
import itertools
import json
import sys
import time
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

TOPIC = "invoices"
TIMEOUT_SECONDS = 60

signals = Path(sys.argv[1])
brokers = dict(line.split("=", 1) for line in Path("librdkafka.conf").read_text().splitlines())
registry = {
    "url": Path("schema-registry-url").read_text(),
    "basic.auth.user.info": Path("basic.auth.user.info").read_text(),
    "ssl.ca.location": "schema-registry-ca.crt",
}
context = SerializationContext(TOPIC, MessageField.VALUE)
writer = SchemaRegistryClient(registry)
producer = Producer({**brokers, "enable.idempotence": True})
consumer = Consumer({**brokers, "group.id": "invoices-app", "enable.auto.commit": False})
consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])

for version in itertools.count(1):
    is_last = (signals / "stop").exists()
    # Another schema would decode the record with another name of the field.
    fields = [{"name": "customer", "type": "string"}, {"name": f"amount{version}", "type": "int", "default": 0}]
    schema = json.dumps({"type": "record", "name": "Invoice", "fields": fields})
    invoice = {"customer": "Ada", f"amount{version}": version}
    errors = []
    value = AvroSerializer(writer, schema)(invoice, context)
    producer.produce(TOPIC, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_SECONDS)
    assert errors == [None], f"writing version {version}: {errors}"
    record = consumer.poll(TIMEOUT_SECONDS)
    assert record is not None and not record.error(), f"reading version {version}: {record is not None and record.error()}"
    with SchemaRegistryClient(registry) as reader:
        read = AvroDeserializer(reader)(record.value(), context)
    assert read == invoice, f"wrote {invoice}, read {read}"
    (signals / "started").touch()
    if is_last:
        break
    time.sleep(0.2)

consumer.close()
print(version)
