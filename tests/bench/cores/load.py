# SPDX-License-Identifier: Apache-2.0
"""Starts brokers, and sends them requests on one connection for each partition and kind of client."""

import json
import os
import socket
import subprocess
import tempfile
import time
from collections import namedtuple
from contextlib import ExitStack, contextmanager
from pathlib import Path
from struct import pack, unpack_from

# Three for each of 16 threads, so that all threads find work.
PARTITIONS_PER_BROKER = 48
TIMEOUT_SECONDS = 120
# A phase ends early when it has written this much to each replica.
MAX_PHASE_BYTES = 400_000_000
PRODUCE, FETCH, CREATE_TOPICS = 0, 1, 19
TOPIC = pack(">h", 4) + b"load"

Workload = namedtuple("Workload", "brokers value_bytes has_consumers")


class RequestError(Exception):
    """A broker has responded with an error, or with unexpected offsets."""


def varint(number):
    rest, encoded = number * 2, b""
    while rest > 127:
        rest, encoded = rest >> 7, encoded + bytes([rest & 127 | 128])
    return encoded + bytes([rest])


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def build_batch(value_bytes):
    """Returns a batch with one record, which has no key."""
    record, now = b"\0\0\0\1" + varint(value_bytes) + bytes(value_bytes) + b"\0", int(time.time() * 1000)
    checked = pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + varint(len(record)) + record
    return pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def send(self, key, version, body):
        self.socket.sendall(pack(">ihhih", len(body) + 10, key, version, 0, 0) + body)

    def receive(self):
        """Returns the body of the next response."""
        size = self.reader.read(4)
        if len(size) < 4:
            raise ConnectionError("the broker has closed the connection")
        return self.reader.read(int.from_bytes(size, "big"))[4:]


class Producer(Connection):
    """Writes to one partition with acks=all."""

    def __init__(self, port, partition, batch):
        super().__init__(port)
        self.body = pack(">hhii", -1, -1, TIMEOUT_SECONDS * 1000, 1) + TOPIC + pack(">iii", 1, partition, len(batch)) + batch

    def start_request(self):
        self.send(PRODUCE, 7, self.body)

    def finish_request(self):
        """Returns the end offset of the partition."""
        partition, error, offset = unpack_from(">ihq", self.receive(), 8 + len(TOPIC))
        if error:
            raise RequestError(f"Produce to partition {partition} failed with error {error}")
        return offset + 1


class Consumer(Connection):
    """Waits at the end of one partition, in a fetch session."""

    def __init__(self, port, partition, offset):
        super().__init__(port)
        self.partition, self.offset, self.session, self.epoch = partition, offset, 0, 0

    def start_request(self):
        head = pack(">iiiibiii", -1, TIMEOUT_SECONDS * 1000, 1, 50 << 20, 0, self.session, self.epoch, 1)
        self.send(FETCH, 7, head + TOPIC + pack(">iiqqii", 1, self.partition, self.offset, -1, 1 << 20, 0))

    def finish_request(self):
        response = self.receive()
        self.offset, self.epoch = self.offset + 1, self.epoch + 1
        error, self.session, topics = unpack_from(">hii", response, 4)
        if error or topics != 1 or unpack_from(">hq", response, 22 + len(TOPIC)) != (0, self.offset):
            raise RequestError(f"Fetch from partition {self.partition} did not return the new record: {response[:64].hex()}")


def retry(action):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return action()
        except (OSError, RequestError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def create_topic(ports):
    """The brokers lead the partitions in turn, and each broker has a replica of every partition."""
    brokers, connection = len(ports), Connection(ports[0])
    body = pack(">i", 1) + TOPIC + pack(">ihi", -1, -1, brokers * PARTITIONS_PER_BROKER)
    for partition in range(brokers * PARTITIONS_PER_BROKER):
        body += pack(f">ii{brokers}i", partition, brokers, *((partition + at) % brokers for at in range(brokers)))
    connection.send(CREATE_TOPICS, 2, body + pack(">iib", 0, TIMEOUT_SECONDS * 1000, 0))
    response = connection.receive()
    if unpack_from(">h", response, 8 + len(TOPIC)) != (0,):
        raise RequestError(f"cannot create the topic: {response}")


class Load:
    """The clients of all brokers. `pid` is the broker that is measured."""

    def __init__(self, workload, ports, pid):
        self.workload, self.pid = workload, pid
        for port in ports:
            retry(lambda: Connection(port))
        retry(lambda: create_topic(ports))
        batch, producers, consumers = build_batch(workload.value_bytes), [], []
        for partition, port in enumerate(ports * PARTITIONS_PER_BROKER):
            producer = Producer(port, partition, batch)
            end = retry(lambda: producer.start_request() or producer.finish_request())
            producers.append(producer)
            if workload.has_consumers:
                consumers.append(Consumer(port, partition, end))
        self.clients, self.round_bytes = consumers + producers, len(producers) * len(batch)
        self.run(max_rounds=5)

    def run(self, seconds=TIMEOUT_SECONDS, max_rounds=1_000_000):
        """In each round, every client sends one request. Returns the number of Produce requests to each broker."""
        rounds, deadline = 0, time.monotonic() + seconds
        while rounds < min(max_rounds, MAX_PHASE_BYTES // self.round_bytes) and time.monotonic() < deadline:
            for client in self.clients:
                client.start_request()
            for client in self.clients:
                client.finish_request()
            rounds += 1
        return rounds * PARTITIONS_PER_BROKER


def find_free_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@contextmanager
def start(program, workload, threads):
    """Yields the `Load` of new brokers, which inherit the processor and the scheduling policy of this process."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (directory / "secret").write_text(os.urandom(16).hex())
        ports = find_free_ports(2 * workload.brokers)
        public, private = ports[::2], ports[1::2]
        for broker in range(workload.brokers):
            config = {
                "clusterId": "MkU3OEVBNTcwNTJENDM2Qg",
                "brokerId": broker,
                "dataFolder": str(directory / str(broker)),
                "listeners": [{"name": "plain", "bind": f"127.0.0.1:{public[broker]}"}],
                "workerThreads": threads,
                "memoryLimitBytes": 16 << 30,
                "log": {"level": "error"},
                "config": {
                    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                    "allow.everyone.if.no.acl.found": True,
                },
            }
            if workload.brokers > 1:
                config["listeners"].append({"name": "PRIVATE", "bind": f"127.0.0.1:{private[broker]}"})
                config["brokers"] = [{"id": at, "host": "127.0.0.1", "port": port} for at, port in enumerate(private)]
                config["clusterSecretFile"] = str(directory / "secret")
                config["coordination"] = {"local": {"leaseFile": str(directory / "lease")}}
                # A replica that has left the ISR would make the requests cheaper, so it must fail the run.
                config["config"]["min.insync.replicas"] = workload.brokers
            path = directory / f"{broker}.yaml"
            path.write_text(json.dumps(config))
            subprocess.run([program, "run", "--config", path, "--check"], check=True, timeout=TIMEOUT_SECONDS)
            process = stack.enter_context(subprocess.Popen([program, "run", "--config", path]))
            stack.callback(process.kill)
        yield Load(workload, public, process.pid)
