# SPDX-License-Identifier: Apache-2.0
"""The writer for librdkafka. src/writer.rs has the contract."""

import os
import sys
import threading
import time

from confluent_kafka import Producer

bootstrap, topic, partitions, interval = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4]) / 1000
stopped = threading.Event()


def wait_for_the_end_of_the_input():
    sys.stdin.read()
    stopped.set()


def report(number):
    def delivered(error, message):
        if error is None:
            line = f"{message.partition()} {number}\n"
        else:
            line = f"failed: partition {message.partition()}, record {number}: {error}\n"
        os.write(1, line.encode())

    return delivered


threading.Thread(target=wait_for_the_end_of_the_input, daemon=True).start()
producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
number = 0
following = time.monotonic()
while not stopped.is_set():
    for partition in range(partitions):
        producer.produce(topic, str(number), partition=partition, on_delivery=report(number))
    number += 1
    following += interval
    while (rest := following - time.monotonic()) > 0:
        producer.poll(rest)
producer.flush()
