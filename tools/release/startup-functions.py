#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Writes cli/startup-functions.txt: the functions that `odradek dev` runs until it has served its first clients.

usage: tools/release/startup-functions.py PROGRAM

PROGRAM is `odradek` of the profile dist, on x86-64 Linux. See "An idle process" in docs/design/memory.md.
"""

import ctypes
import itertools
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# A prefix may also match this much unused code for each used function. Three times as much makes the list a fifth shorter,
# and costs 1 MB.
UNUSED_BYTES = 500
# The rest of a longer name has only type parameters.
MAX_PREFIX = 100
# Periodic tasks have run after this time.
IDLE_SECONDS = 12
DEADLINE_SECONDS = 120

# From <sys/ptrace.h>, <sys/reg.h> and <sys/wait.h>.
TRACEME, PEEKUSER, POKEUSER, CONT, SETOPTIONS = 0, 3, 6, 7, 0x4200
TRACECLONE, EXITKILL = 0x8, 0x100000
RIP = 16 * 8
WALL = 0x40000000
BREAKPOINT = b"\xcc"
ptrace = ctypes.CDLL(None).ptrace
ptrace.argtypes, ptrace.restype = [ctypes.c_long] * 4, ctypes.c_long

# `crate` has compiled this instance of the function; it is empty if the symbol table does not tell.
Function = namedtuple("Function", "name address size crate")


def read_functions(program):
    """Returns the functions, sorted. Their names lack the hashes, which differ between builds."""
    functions, crate = [], ""
    for row in map(str.split, subprocess.check_output(["readelf", "--syms", "--wide", program], text=True).splitlines()):
        match row:
            case [_, _, _, "FILE", _, _, _, name]:
                crate = name.split(".")[0] if "-cgu." in name else ""
            case [_, address, size, "FUNC", binding, _, section, name] if section != "UND":
                name = re.sub(r"(?<=17h)[0-9a-f]{16}E.*|\.llvm\..*", "", name)[:MAX_PREFIX]
                functions.append(Function(name, int(address, 16), int(size, 0), crate if binding == "LOCAL" else ""))
    return sorted(functions)


def trace(pid, functions, called):
    """Adds the address of each called function to `called`, by a breakpoint that is removed at the first call."""
    os.waitpid(pid, 0)
    ptrace(SETOPTIONS, pid, 0, TRACECLONE | EXITKILL)
    base = int(Path(f"/proc/{pid}/maps").read_text().split("-")[0], 16)
    memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)
    original = {base + it.address: os.pread(memory, 1, base + it.address) for it in functions}
    for address in original:
        os.pwrite(memory, BREAKPOINT, address)
    ptrace(CONT, pid, 0, 0)
    while True:
        thread, status = os.waitpid(-pid, WALL)
        if os.WIFSTOPPED(status):
            cause, address = os.WSTOPSIG(status), ptrace(PEEKUSER, thread, RIP, 0) - len(BREAKPOINT)
            if cause == signal.SIGTRAP and address in original:
                os.pwrite(memory, original[address], address)
                ptrace(POKEUSER, thread, RIP, address)
                called.add(address - base)
            ptrace(CONT, thread, 0, 0 if cause in (signal.SIGTRAP, signal.SIGSTOP) else cause)
        elif thread == pid:
            return


def run_clients(program, dev, called):
    """Returns the functions that were called before the first client, and ends the process."""
    deadline = threading.Timer(DEADLINE_SECONDS, os.kill, [dev.pid, signal.SIGKILL])
    deadline.start()
    try:
        bootstrap = re.search(r"BOOTSTRAP_SERVERS=(\S+)", dev.stdout.readline())[1]
        time.sleep(IDLE_SECONDS)
        idle = called.copy()
        for client in ("produce orders --create", "consume orders --group billing --exit-at-end"):
            command = [program, *client.split(), "-b", bootstrap]
            subprocess.run(command, input=b"x\n" * 1000, stdout=subprocess.DEVNULL, check=True, timeout=DEADLINE_SECONDS)
        time.sleep(IDLE_SECONDS)
        return idle
    finally:
        deadline.cancel()
        os.kill(dev.pid, signal.SIGKILL)


def find_prefixes(functions, called, idle, length):
    """Yields the shortest prefixes of the called functions that match little else, each after the title of its group."""
    for prefix, matches in itertools.groupby(functions, lambda function: function.name[:length]):
        matches = list(matches)
        used = called.intersection(it.address for it in matches)
        if not used:
            continue
        if sum(it.size for it in matches if it.address not in used) <= UNUSED_BYTES * len(used):
            yield "At the start" if used & idle else "For the first clients", prefix
        elif matches[0].name == matches[-1].name:
            crates = sorted({it.crate for it in matches if it.address in used} - {""})
            yield "Generic functions, and the crates whose instances are used", " ".join([prefix, *crates])
        else:
            yield from find_prefixes(matches, called, idle, length + 1)


def main(program):
    functions, called = read_functions(program), set()
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor() as pool:
        ports = "--listen 127.0.0.1:0 --http 127.0.0.1:0 --console-port 0 --registry-port 0 --rest-proxy-port 0"
        command = [program, "dev", *ports.split(), "--data-dir", f"{folder}/data", "--control", f"{folder}/control"]
        dev = subprocess.Popen(
            command, stdout=subprocess.PIPE, text=True, start_new_session=True, preexec_fn=lambda: ptrace(TRACEME, 0, 0, 0)
        )
        idle = pool.submit(run_clients, program, dev, called)
        trace(dev.pid, functions, called)
    text = "# Generated by tools/release/startup-functions.py for build.rs: prefixes of symbols.\n"
    prefixes = sorted(find_prefixes(functions, called, idle.result(), length=8))
    for title, group in itertools.groupby(prefixes, lambda entry: entry[0]):
        text += f"\n# {title}\n" + "".join(f"{prefix}\n" for _, prefix in group)
    (Path(__file__).resolve().parents[2] / "cli/startup-functions.txt").write_text(text)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
