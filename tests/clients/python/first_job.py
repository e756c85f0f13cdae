# SPDX-License-Identifier: Apache-2.0
"""Prints the seconds from subscribing to the first job, for `make bench`. Arguments: brokers, group, topic."""

import sys
import time

from confluent_kafka import ShareConsumer

bootstrap, group, topic = sys.argv[1:]
with ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "log_level": 0}) as consumer:
    begun = time.monotonic()
    consumer.subscribe([topic])
    while not any(job.error() is None for job in consumer.poll(1.0)):
        pass
    print(time.monotonic() - begun)
