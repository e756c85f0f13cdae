# SPDX-License-Identifier: Apache-2.0
"""Writes to a topic with librdkafka and the settings in librdkafka.conf, and fails if a record is not acknowledged in 30 s.

Arguments: the topic, and the number of seconds for which it writes one record each second.
"""
import sys
import time

from confluent_kafka import Producer

topic, seconds = sys.argv[1], int(sys.argv[2])
with open("librdkafka.conf", encoding="utf-8") as file:
    settings = dict(line.rstrip("\n").split("=", 1) for line in file if "=" in line)
producer = Producer({**settings, "message.timeout.ms": 30_000})
end, errors = time.monotonic() + seconds, []
while True:
    producer.produce(topic, b"record", on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors[-1] is not None:
        sys.exit(f"record {len(errors)}: {errors[-1]}")
    if time.monotonic() >= end:
        break
    time.sleep(1)
print(len(errors))
