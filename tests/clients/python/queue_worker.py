# SPDX-License-Identifier: Apache-2.0
"""A worker of a share group on confluent-kafka. tests/clients/queues/workers.rs describes its arguments and events."""

import sys
import time

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

COMMIT_TIMEOUT_S = 10.0


def print_event(name, jobs):
    deliveries = " ".join(f"{job.key().decode()}:{job.delivery_count()}" for job in jobs)
    print(name, time.time_ns() // 1_000_000, deliveries, flush=True)


def work(consumer, work_ms):
    jobs = list(consumer.poll(1.0))
    if not jobs:
        return
    for job in jobs:
        if job.error():
            sys.exit(f"unreadable record: {job.error()}")
    print_event("received", jobs)
    time.sleep((work_ms + sum(int(job.value().split()[1]) for job in jobs)) / 1000)
    print_event("sent", jobs)
    for job in jobs:
        consumer.acknowledge(job, AcknowledgeType[job.value().decode().split()[0]])
    results = consumer.commit_sync(COMMIT_TIMEOUT_S)
    confirmed = {partition.partition for partition, error in results.items() if error is None}
    print_event("confirmed", [job for job in jobs if job.partition() in confirmed])
    if len(confirmed) < len(results):
        print(results, file=sys.stderr)


def main(bootstrap, queue, work_ms):
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": queue, "share.acknowledgement.mode": "explicit"})
    consumer.subscribe([queue])
    while True:
        try:
            work(consumer, int(work_ms))
        except KafkaException as error:
            if error.args[0].fatal():
                raise
            print(error, file=sys.stderr)


main(*sys.argv[1:])
