# SPDX-License-Identifier: Apache-2.0
"""Reads partition 0 of a topic from its start with kafka-python and read_committed, and prints each value on a line. It runs until
it is killed.

usage: reader.py BOOTSTRAP TOPIC FETCH_BYTES
"""

import sys

from kafka import KafkaConsumer, TopicPartition

bootstrap, topic, fetch_bytes = sys.argv[1:]
consumer = KafkaConsumer(
    bootstrap_servers=bootstrap,
    isolation_level="read_committed",
    auto_offset_reset="earliest",
    max_partition_fetch_bytes=int(fetch_bytes),
)
consumer.assign([TopicPartition(topic, 0)])
for record in consumer:
    print(record.value.decode(), flush=True)
