# SPDX-License-Identifier: Apache-2.0
"""Writes and reads with kafka-bridge-client.

usage: bridge_client.py URL confluent|strimzi

The dialect is also the name of the group, and of an empty topic with one partition.
"""

import asyncio
import base64
import sys

from kafka_bridge_client import KafkaBridgeConsumer, KafkaBridgeProducer, Message
from kafka_bridge_client.exceptions import KafkaBridgeError, KafkaBridgeTopicNotFoundError

url, dialect = sys.argv[1:]
producer = KafkaBridgeProducer(url, timeout=60)


async def consume(last_offset):
    """Reads with a new instance, commits, and returns offset, key and value of each record."""
    consumer = KafkaBridgeConsumer(
        dialect,
        bootstrap_server=url,
        group_id=dialect,
        consumer_name="reader",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        client_timeout_seconds=60,
        proxy=dialect,
    )
    records = []
    async with consumer:
        while not records or records[-1]["offset"] < last_offset:
            polled = await consumer.poll_records(max_bytes=100_000, timeout=30_000)
            assert polled, f"an empty poll after {records}"
            records += polled
        await consumer.commit()
    return [(r["offset"], r["key"] and base64.b64decode(r["key"]), base64.b64decode(r["value"])) for r in records]


def expect_refusal(error, topic, value):
    try:
        producer.send(topic, Message(key=None, value=value))
    except error:
        return
    raise AssertionError(f"a record that is not in {topic} counts as written")


producer.sends(dialect, [Message(key="a", value={"total": 7}), Message(key=None, value="text")])
producer.send(dialect, Message(key="b", value=b"\x00\xff"), binary=True)
written = [(0, b'"a"', b'{"total": 7}'), (1, None, b'"text"'), (2, b"b", b"\x00\xff")]
read = asyncio.run(consume(2))
assert read == written, read

expect_refusal(KafkaBridgeTopicNotFoundError, "missing", "text")
expect_refusal(KafkaBridgeError, dialect, "x" * 1_100_000)
producer.send(dialect, Message(key=None, value=3))
# The client commits the offset of its last record in both dialects, so Strimzi's delivers that record again.
repeated = written[2:] if dialect == "strimzi" else []
read = asyncio.run(consume(3))
assert read == repeated + [(3, None, b"3")], read
