# SPDX-License-Identifier: Apache-2.0
"""What this machine offers to a check, and whether other programs keep it busy. Linux only."""
import collections
import contextlib
import functools
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

# Seconds for the answer of the Docker daemon, or of a host on the internet.
PROBE_TIMEOUT = 5
# The machine is busy if other programs use more than this number of cores on average during one window. An editor or an idle
# browser stays below the limit, and a compiler exceeds it within three seconds.
MAX_FOREIGN_CORES = 0.25
WINDOW_SECONDS = 10
# PF_KTHREAD in the flags of /proc/PID/stat.
KERNEL_THREAD = 0x200000

# `cpu_ticks` includes the children that the process has waited for.
Process = collections.namedtuple("Process", "parent cpu_ticks is_kernel_thread")


def describe(need):
    return f"the internet ({need.split('/')[2]})" if "://" in need else {"docker": "Docker"}.get(need, need)


def missing_needs(check):
    return [describe(need) for need in check.needs if not offers(need)]


@functools.lru_cache(maxsize=None)
def offers(need):
    if need == "root":
        return os.geteuid() == 0
    if need == "docker":
        return succeeds("docker", "info")
    if "://" in need:
        # Git contacts only this host, and through the same proxies as the check.
        return succeeds("git", "ls-remote", need, "HEAD")
    return shutil.which(need) is not None


def succeeds(*command):
    quiet = dict(stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        process = subprocess.Popen(command, **quiet, start_new_session=True, env={**os.environ, "GIT_TERMINAL_PROMPT": "0"})
    except OSError:
        return False
    try:
        return process.wait(PROBE_TIMEOUT) == 0
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        return False


def processes():
    """All processes by their ids."""
    found = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        # The process may have ended meanwhile.
        with contextlib.suppress(OSError, IndexError):
            # The fields after the program's name, which may contain any character. See proc_pid_stat(5).
            fields = Path("/proc", name, "stat").read_bytes().rpartition(b")")[2].split()
            found[int(name)] = Process(int(fields[1]), sum(map(int, fields[11:15])), bool(int(fields[6]) & KERNEL_THREAD))
    return found


def descendants(ancestor, all_processes):
    found, generation = set(), {ancestor}
    while generation:
        generation = {pid for pid, process in all_processes.items() if process.parent in generation} - found
        found |= generation
    return found


def foreign_cpu_seconds(all_processes):
    """The CPU time of all programs except this one and its descendants. Kernel threads also work for the check, so they are left out.

    When a process ends, its time moves to its parent. So the sum also covers compilers that start and end between two samples.
    """
    own = descendants(os.getpid(), all_processes) | {os.getpid()}
    foreign = (process for pid, process in all_processes.items() if pid not in own and not process.is_kernel_thread)
    return sum(process.cpu_ticks for process in foreign) / os.sysconf("SC_CLK_TCK")


class LoadMeter:
    """Finds out whether other programs have kept the machine busy during any window since the meter was created."""

    def __init__(self):
        self.was_busy = False
        self.windows = 0
        self._start_window()

    def _start_window(self):
        self.started, self.cpu_seconds = time.monotonic(), foreign_cpu_seconds(processes())

    def sample(self, is_last=False):
        """Ends the current window if it is over. A shorter last window gets the allowance of a whole one."""
        started, cpu_seconds = self.started, self.cpu_seconds
        if is_last or time.monotonic() - started >= WINDOW_SECONDS:
            self._start_window()
            self.windows += 1
            self.was_busy |= self.cpu_seconds - cpu_seconds > MAX_FOREIGN_CORES * max(self.started - started, WINDOW_SECONDS)
