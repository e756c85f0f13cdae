# SPDX-License-Identifier: Apache-2.0
"""Prints the 99th percentile of the milliseconds from the write of a job to its delivery, for `make bench`.

A third of the workers hold a job that never ends. Arguments: brokers, the name of both topic and group, and the numbers of
partitions, workers and jobs.
"""

import math
import os
import queue
import random
import sys
import threading
import time

from confluent_kafka import Producer, ShareConsumer

JOB_INTERVAL_S = 0.01
# These jobs take longer than a heartbeat interval, so that all workers have their assignments afterwards.
WARM_UP_JOBS = 600
DELIVERY_TIMEOUT_S = 20

bootstrap, name = sys.argv[1:3]
partitions, workers, jobs = map(int, sys.argv[3:])
cluster = {"bootstrap.servers": bootstrap, "log_level": 0}
producer = Producer({**cluster, "linger.ms": 0})
latencies = queue.SimpleQueue()


def work():
    consumer = ShareConsumer({**cluster, "group.id": name, "max.poll.records": 1})
    consumer.subscribe([name])
    while True:
        for job in consumer.poll(1.0):
            latencies.put(time.monotonic() - float(job.value()))
            if job.key() == b"long":
                threading.Event().wait()


def deliver(count, kind):
    for _ in range(count):
        producer.produce(name, str(time.monotonic()), kind, partition=random.randrange(partitions))
        time.sleep(JOB_INTERVAL_S)
    return sorted(latencies.get(timeout=DELIVERY_TIMEOUT_S) for _ in range(count))


for _ in range(workers):
    threading.Thread(target=work, daemon=True).start()
deliver(WARM_UP_JOBS, "short")
deliver(workers // 3, "long")
print(1000 * deliver(jobs, "short")[math.ceil(0.99 * jobs) - 1], flush=True)
# The workers are still in their calls.
os._exit(0)
