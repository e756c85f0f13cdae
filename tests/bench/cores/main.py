#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Measures what the requests of a broker share, and calculates its throughput on many cores (docs/design/many-cores.md).

Needs x86-64 Linux, two idle processors, objdump, perf, and root's permission to trace. Prints Markdown.
"""

import argparse
import multiprocessing
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import namedtuple
from pathlib import Path

import atomics
import load

WORKLOADS = {
    "write-small": load.Workload(brokers=1, value_bytes=100, has_consumers=False),
    "read-small": load.Workload(brokers=1, value_bytes=100, has_consumers=True),
    "read-large": load.Workload(brokers=1, value_bytes=64_000, has_consumers=True),
    "replicated-small": load.Workload(brokers=3, value_bytes=100, has_consumers=True),
    "replicated-large": load.Workload(brokers=3, value_bytes=64_000, has_consumers=True),
}
THREADS = 16
# The busiest mutexes are sampled. With more of them, each would get too few samples.
MAX_SAMPLED_MUTEXES = 24
# The stacks of the work that only one thread of a runtime can do at a time.
DRIVER = re.compile(r"ep_send_events|ep_try_send_events|ep_item_poll|io::driver::Driver::turn|ScheduledIo::wake")

# A resource that one thread uses at a time. All figures are for one Produce request.
Resource = namedtuple("Resource", "name writes transfers locks held_ns")


def observe(observer, arguments, run_load):
    """Returns the results of `run_load`, and of `observer`, which runs in a process of its own meanwhile."""
    context = multiprocessing.get_context("fork")
    (receiver, sender), has_begun, has_ended = context.Pipe(False), context.RawValue("b"), context.RawValue("b")

    def is_running():
        has_begun.value = True
        return not has_ended.value

    process = context.Process(target=lambda: sender.send(observer(*arguments, is_running)), daemon=True)
    process.start()
    sender.close()
    try:
        while process.is_alive() and not has_begun.value:
            time.sleep(0.001)
        requests = run_load()
        has_ended.value = True
        if not receiver.poll(load.TIMEOUT_SECONDS):
            raise TimeoutError(f"{observer.__name__} has not ended")
        return requests, receiver.recv()
    finally:
        process.kill()
        process.join()


def read_cpu_ns(pid):
    # The clock of clock_getcpuclockid(3), which includes threads that have ended.
    return time.clock_gettime_ns(~pid << 3 | 2)


def read_client_thread_ns(pid):
    """Returns the CPU time of the first worker. The broker starts the runtime for clients before the other one."""
    threads = (it for it in Path(f"/proc/{pid}/task").iterdir() if (it / "comm").read_text() == "serve\n")
    return int((next(threads) / "schedstat").read_text().split()[0])


def measure_driver_share(clients, seconds):
    """Returns the share of the broker's CPU time that goes into collecting the events of sockets."""
    with tempfile.TemporaryDirectory() as directory:
        data = f"{directory}/perf.data"
        command = [*"perf record -q -N -B -g -e cpu-clock -F 5000 -o".split(), data, "-p", str(clients.pid)]
        with subprocess.Popen(command) as perf:
            try:
                time.sleep(1)
                clients.run(seconds)
            finally:
                perf.send_signal(signal.SIGINT)
        stacks = subprocess.check_output(["perf", "script", "-F", "ip,sym", "--no-inline", "-i", data], text=True)
    if "do_epoll_wait" not in stacks:
        sys.exit("perf has recorded no stack of the kernel's epoll; run this command as root, or with more --seconds")
    samples = stacks.strip().split("\n\n")
    in_driver = (DRIVER.search(it) or it.split()[1:2] in (["ep_poll"], ["do_epoll_wait"]) for it in samples)
    return sum(map(bool, in_driver)) / len(samples)


def name_line(line):
    """Names a cache line by the functions that write it most often."""
    names = (re.sub(r"::\{\{closure\}\}|\b[a-z_0-9]+::(?=\w+::|[A-Z])", "", it) for it, _ in line.functions.most_common(3))
    return ", ".join(f"`{name[:70]}`" for name in dict.fromkeys(names))


def measure(options, workload, other_processor):
    """Returns the CPU time of a request on one core, its share outside the thread for clients, and the resources."""
    with load.start(options.program, workload, threads=1) as clients:
        before, for_clients = read_cpu_ns(clients.pid), read_client_thread_ns(clients.pid)
        requests = clients.run(options.seconds)
        cpu_ns = (read_cpu_ns(clients.pid) - before) / requests
        other_share = 1 - (read_client_thread_ns(clients.pid) - for_clients) / requests / cpu_ns
        resources = [Resource("the I/O drivers", 0, 0, 0, cpu_ns * measure_driver_share(clients, options.seconds))]
    with load.start(options.program, workload, THREADS) as clients:
        instructions = atomics.locate_instructions(clients.pid)
        traced, lines = observe(atomics.trace, (clients.pid, instructions), lambda: clients.run(max_rounds=options.rounds))
        lines = sorted((line for line in lines if line.transfers), key=lambda line: -line.transfers)
        mutexes = [address for line in lines for address in line.mutexes][:MAX_SAMPLED_MUTEXES]
        # Tracing makes appends slow, and the broker then leaves them to other threads for a second.
        time.sleep(1.5)
        arguments = (clients.pid, mutexes, other_processor)
        sampled, held = observe(atomics.sample_mutexes, arguments, lambda: clients.run(options.seconds))
    for line in lines:
        counts = (count / traced for count in (line.writes, line.transfers, line.mutexes.total()))
        resources.append(Resource(name_line(line), *counts, sum(held.get(it, 0) for it in line.mutexes) * 1e9 / sampled))
    return cpu_ns, other_share, resources


def serial_ns(resource, transfer_ns):
    return resource.held_ns + resource.transfers * transfer_ns


def calculate_speedup(cpu_ns, resources, transfer_ns, cores):
    """Mean value analysis (Reiser and Lavenberg 1980), in which the cores queue for the resources.

    >>> calculate_speedup(1000, [], 100, 16)
    16.0
    >>> round(calculate_speedup(1000, [Resource("lock", 2, 1, 1, 150)], 100, 64), 2)
    4.0
    """
    parallel_ns = max(0, cpu_ns - sum(it.held_ns for it in resources))
    demands, queues = [serial_ns(it, transfer_ns) for it in resources], [0] * len(resources)
    for busy in range(1, cores + 1):
        times = [demand * (1 + queue) for demand, queue in zip(demands, queues)]
        throughput = busy / (parallel_ns + sum(times))
        queues = [throughput * it for it in times]
    return throughput * cpu_ns


def print_resources(name, resources, options):
    ranked = sorted(resources, key=lambda it: -serial_ns(it, options.transfer_ns))
    rest = ranked[options.rows :]
    total = Resource(f"{len(rest)} other cache lines together", *(sum(it[at] for it in rest) for at in range(1, 5)))
    print(f"### {name}\n\n| resource, or the functions that write it | writes | transfers | locks | held, ns | serial, ns |")
    print("|--|--|--|--|--|--|")
    for it in [*ranked[: options.rows], total]:
        times = f"{it.held_ns:.0f} | {serial_ns(it, options.transfer_ns):.0f}"
        print(f"| {it.name} | {it.writes:.1f} | {it.transfers:.1f} | {it.locks:.1f} | {times} |")
    print(flush=True)


def print_summary(results, transfer_ns):
    print("### Calculated throughput\n")
    print(f"| workload | CPU, µs | other threads | ceiling, Produce/s | 16 cores | with {transfer_ns * 2} ns | 32 cores |")
    print("|--|--|--|--|--|--|--|")
    for name, (cpu_ns, other_share, resources) in results.items():
        ceiling = round(1e9 / max(serial_ns(it, transfer_ns) for it in resources), -3)
        cases = [(transfer_ns, 16), (transfer_ns * 2, 16), (transfer_ns, 32)]
        speedups = " | ".join(f"{calculate_speedup(cpu_ns, resources, *case):.1f}×" for case in cases)
        print(f"| {name} | {cpu_ns / 1000:.1f} | {other_share * 100:.0f} % | {ceiling:,.0f} | {speedups} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("program", type=Path, help="odradek-broker of the profile dist")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), help="the workloads")
    parser.add_argument("--seconds", type=float, default=5, help="the duration of each phase at full speed")
    parser.add_argument("--rounds", type=int, default=8, help="the traced requests of each client")
    parser.add_argument("--rows", type=int, default=20, help="the listed resources of each workload")
    parser.add_argument("--transfer-ns", type=int, default=50, help="the assumed time to move a cache line between cores")
    options = parser.parse_args()
    options.program = options.program.resolve()
    processors = sorted(os.sched_getaffinity(0))
    if len(processors) < 2:
        sys.exit("this command needs two processors")
    # A woken thread does not preempt the clients, so the brokers find many requests at once, as they do under full load.
    os.sched_setaffinity(0, processors[:1])
    os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    results = {}
    for name in options.only:
        results[name] = measure(options, WORKLOADS[name], processors[-1])
        print_resources(name, results[name][-1], options)
    print_summary(results, options.transfer_ns)


if __name__ == "__main__":
    main()
