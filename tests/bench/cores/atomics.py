# SPDX-License-Identifier: Apache-2.0
"""Observes the atomic instructions and the locks of an unchanged program on x86-64 Linux."""

import ctypes
import functools
import os
import re
import signal
import subprocess
import time
from collections import Counter, defaultdict, namedtuple
from dataclasses import dataclass, field
from pathlib import Path

CACHE_LINE_BYTES = 64
# A lock that is held in more successive samples belongs to a thread that sleeps or has been preempted.
MAX_SAMPLES_IN_A_ROW = 3
# Tracing makes locks far more contended than they are, so the code that waits for a lock is not counted.
CONTENDED = re.compile(r"parking_lot.*_slow|parking_lot_core|_contended|__lll_lock|mutex_lock_slow")
MEMORY_OPERAND = re.compile(r"(%fs:)?(-?0x[0-9a-f]+)?\((?:%(\w+))?(?:,%(\w+),(\d))?\)")
# A mutex is a byte (parking_lot) or 32 bits (std, pthread) that is exchanged from 0 to 1. The groups are its register.
NARROW_EXCHANGE = re.compile(r"cmpxchg +%(?:([a-d])l|(\w\w)l|e(\w\w)|r(\d+)[bd]),")

# From <sys/ptrace.h>, <sys/user.h> and <sys/wait.h>.
CONT, SINGLESTEP, GETREGS, SETREGS, SEIZE = 7, 9, 12, 13, 0x4206
TRACECLONE, WALL = 0x8, 0x40000000
REGISTERS = "r15 r14 r13 r12 rbp rbx r11 r10 r9 r8 rax rcx rdx rsi rdi orig_rax rip cs eflags rsp ss fs_base gs_base ds es fs gs"
BREAKPOINT, LOCK_PREFIX = b"\xcc", b"\xf0"
ptrace = ctypes.CDLL(None).ptrace
ptrace.argtypes, ptrace.restype = [ctypes.c_long] * 4, ctypes.c_long

# The operand is at `offset + base + index * scale`. Without `base` and `index`, `offset` is relative to the file's mapping.
Instruction = namedtuple("Instruction", "function offset base index scale mutex_register")


class Registers(ctypes.Structure):
    _fields_ = [(name, ctypes.c_ulong) for name in REGISTERS.split()]


@dataclass
class CacheLine:
    writes: int = 0
    # Writes that follow a write of another thread.
    transfers: int = 0
    last_thread: int = 0
    functions: Counter = field(default_factory=Counter)
    # The attempts to lock each mutex in the line, by its address.
    mutexes: Counter = field(default_factory=Counter)


@functools.cache
def find_instructions(path):
    """Returns the atomic instructions of a file by their addresses."""
    script = r"""set -o pipefail; objdump -d -C --no-show-raw-insn "$0" | LC_ALL=C grep -E '>:$|lock |xchg .*\('"""
    instructions, function = {}, ""
    for row in subprocess.check_output(["bash", "-c", script, path], text=True).splitlines():
        if row.endswith(">:"):
            function = row.split(" ", 1)[1][1:-2]
            continue
        address, text = row.split(":\t", 1)
        operand = MEMORY_OPERAND.search(text)
        if not text.startswith(("lock ", "xchg ")) or not operand or operand[1] or CONTENDED.search(function):
            continue
        offset, base = int(operand[2] or "0", 16), operand[3]
        if base == "rip":
            offset, base = int(text.split("# ")[1].split()[0], 16), None
        exchange = NARROW_EXCHANGE.search(text)
        register = exchange and "r" + exchange[exchange.lastindex] + ("x" if exchange[1] else "")
        instructions[int(address, 16)] = Instruction(function, offset, base, operand[4], int(operand[5] or 0), register)
    return instructions


def locate_instructions(pid):
    """Returns the atomic instructions of a process and its C library, with absolute addresses."""
    located, program = {}, os.readlink(f"/proc/{pid}/exe")
    for row in Path(f"/proc/{pid}/maps").read_text().splitlines():
        addresses, _, file_offset, *_, path = row.split(maxsplit=5)
        if int(file_offset, 16) == 0 and (path == program or "/libc.so" in path):
            start = int(addresses.split("-")[0], 16)
            for address, it in find_instructions(path).items():
                located[start + address] = it if it.base or it.index else it._replace(offset=start + it.offset)
    return located


def count_write(lines, thread, instruction, registers):
    function, address, base, index, scale, mutex_register = instruction
    address += (getattr(registers, base) if base else 0) + (getattr(registers, index) * scale if index else 0)
    address %= 1 << 64
    line = lines[address // CACHE_LINE_BYTES]
    line.writes += 1
    line.transfers += line.last_thread not in (0, thread)
    line.last_thread = thread
    line.functions[function] += 1
    if mutex_register and (registers.rax & 255, getattr(registers, mutex_register) & 255) == (0, 1):
        line.mutexes[address] += 1


def take_stopped_threads():
    stopped = []
    while (event := os.waitpid(-1, WALL | os.WNOHANG))[0]:
        if os.WIFSTOPPED(event[1]):
            stopped.append(event)
    return stopped


def trace(pid, instructions, is_running):
    """Returns the cache lines that atomic instructions write. The caller must then exit, which ends the tracing.

    The threads take turns after each atomic instruction, as if each of them had a core. The process must run on a single
    processor: a breakpoint replaces the prefix `lock`, and the rest of the instruction runs without it.
    """
    assert len(os.sched_getaffinity(pid)) == 1
    for thread in os.listdir(f"/proc/{pid}/task"):
        if ptrace(SEIZE, int(thread), 0, TRACECLONE) and int(thread) == pid:
            raise PermissionError(f"cannot trace process {pid}; run this command as root")
    memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)
    original = {address: os.pread(memory, 1, address) for address in instructions}
    lines, registers = defaultdict(CacheLine), Registers()

    def resume_threads(keeps_breakpoints):
        for thread, status in take_stopped_threads():
            ptrace(GETREGS, thread, 0, ctypes.addressof(registers))
            cause, address = os.WSTOPSIG(status), registers.rip - len(BREAKPOINT)
            if status >> 8 == signal.SIGTRAP and address in instructions:
                count_write(lines, thread, instructions[address], registers)
                if original[address] != LOCK_PREFIX:
                    registers.rip = address
                    os.pwrite(memory, original[address], address)
                    ptrace(SETREGS, thread, 0, ctypes.addressof(registers))
                    if keeps_breakpoints:
                        ptrace(SINGLESTEP, thread, 0, 0)
                        os.waitpid(thread, WALL)
                        os.pwrite(memory, BREAKPOINT, address)
            ptrace(CONT, thread, 0, 0 if cause == signal.SIGTRAP else cause)

    def write_code(code, keeps_breakpoints):
        for count, (address, byte) in enumerate(code.items()):
            os.pwrite(memory, byte, address)
            # The broker must go on sending its heartbeats.
            if count % 100 == 0:
                resume_threads(keeps_breakpoints)

    write_code(dict.fromkeys(original, BREAKPOINT), True)
    lines.clear()
    while is_running():
        # The timers of an idle broker end this wait too.
        os.waitid(os.P_ALL, 0, os.WSTOPPED | os.WEXITED | os.WNOWAIT | WALL)
        resume_threads(True)
    result = list(lines.values())
    lines.clear()
    write_code(original, False)
    # A thread may have been preempted between its breakpoint and its stop.
    for _ in range(50):
        time.sleep(0.01)
        resume_threads(False)
    return result


def sample_mutexes(pid, addresses, processor, is_running):
    """Returns the seconds for which each mutex was held, by reading it again and again from another processor."""
    os.sched_setaffinity(0, {processor})
    memory = os.open(f"/proc/{pid}/mem", os.O_RDONLY)
    # Each pass does the same work whatever it finds, so that the samples are spread evenly over the time.
    held, in_a_row, samples, begun = Counter(), dict.fromkeys(addresses, 0), 0, time.monotonic()
    while is_running():
        samples += 1
        for address in addresses:
            if os.pread(memory, 1, address) != b"\0":
                in_a_row[address] += 1
            elif in_a_row[address]:
                held[address] += in_a_row[address] if in_a_row[address] <= MAX_SAMPLES_IN_A_ROW else 0
                in_a_row[address] = 0
    return {address: held[address] / samples * (time.monotonic() - begun) for address in addresses}
