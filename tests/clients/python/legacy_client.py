# SPDX-License-Identifier: Apache-2.0
"""Writes the records that tests/clients/tests/clients/legacy_clients.rs describes with kafka-python, and reads them in a group if
the version is 0.11 or later.

usage: legacy_client.py BOOTSTRAP API_VERSION NAME CODEC...
"""

import sys

from kafka import KafkaConsumer, KafkaProducer

RECORDS = 100


def content(number):
    key = None if number % 10 == 3 else f"key-{number}".encode()
    value = None if number % 10 == 7 else f"value-{number}".encode() * (3 * number + 1)
    return key, value


def write(settings, topic, codec):
    producer = KafkaProducer(**settings, compression_type=None if codec == "none" else codec, batch_size=500_000, linger_ms=200)
    writes = []
    for number in range(RECORDS):
        key, value = content(number)
        writes.append(producer.send(topic, value, key, partition=0, timestamp_ms=1_700_000_000_000 + number * 37 % 100))
    for pending in writes:
        pending.get(timeout=60)
    producer.close()


def read(settings, group, topics):
    consumer = KafkaConsumer(*topics, **settings, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False)
    for _ in range(RECORDS * len(topics)):
        record = next(consumer)
        assert (record.key, record.value) == content(record.offset), record
    consumer.commit()
    consumer.close()


def main():
    bootstrap, version, name, *codecs = sys.argv[1:]
    settings = {"bootstrap_servers": bootstrap, "api_version": tuple(map(int, version.split(".")))}
    for codec in codecs:
        write(settings, f"{name}-{codec}", codec)
    if settings["api_version"] >= (0, 11):
        read(settings, name, [f"{name}-{codec}" for codec in codecs])


main()
