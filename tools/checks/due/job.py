# SPDX-License-Identifier: Apache-2.0
"""Runs a command so that none of its processes outlives it or the runner.

A guard process stands between the runner and the command. It watches a pipe whose other end only the runner holds. The pipe
closes when the runner asks for a stop, and also when the runner is killed with SIGKILL. The guard then sends SIGTERM, gives the
processes time to remove what they have created (a Kubernetes cluster, for example), and finally kills the remaining ones.

The guard inherits the runner's lock, so the next run cannot start while processes of this one are left.
"""
import contextlib
import ctypes
import os
import select
import shutil
import signal
import subprocess
import time
import traceback
from pathlib import Path

import machine

POLL_SECONDS = 0.1
# A process with this value gets a tenth of the CPU time of a normal one. With 19, brokers would miss their own timeouts.
NICE = 10
PR_SET_CHILD_SUBREAPER = 36
# The guard writes this line to the log before it sends SIGTERM. Failures after it are caused by the stop.
STOP_LINE = "check-due: stopping the command"


def run(command, directory, environment, log, *, has_low_priority, grace_seconds, should_stop):
    """Runs a line of bash and appends its output to `log`. Returns its exit code, or None if it was stopped."""
    stop_reader, stop_writer = os.pipe()
    code_reader, code_writer = os.pipe()
    guard = os.fork()
    if guard == 0:
        try:
            os.close(stop_writer)
            os.close(code_reader)
            arguments = become_guard(has_low_priority) + ["bash", "-eu", "-o", "pipefail", "-c", command]
            with open(log, "ab") as output:
                streams = dict(stdin=subprocess.DEVNULL, stdout=output, stderr=output)
                child = subprocess.Popen(arguments, cwd=directory, env=environment, preexec_fn=os.setpgrp, **streams)
            try:
                code = wait_for_end(child.pid, stop_reader)
                if code is None:
                    with open(log, "a") as output:
                        output.write(f"\n{STOP_LINE}\n")
            finally:
                stop_descendants(child.pid, grace_seconds)
            if code is not None:
                os.write(code_writer, str(code).encode())
        except BrokenPipeError:
            pass  # The runner is gone.
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(0)
    os.close(stop_reader)
    os.close(code_writer)
    with open(code_reader, "rb") as codes:
        try:
            while not select.select([codes], [], [], POLL_SECONDS)[0] and not should_stop():
                pass
        finally:
            os.close(stop_writer)
            os.waitpid(guard, 0)
        code = codes.read()
    return int(code) if code else None


def become_guard(has_low_priority):
    """Prepares this process, and returns the programs through which it has to start the command."""
    # Signals of the terminal then reach only the runner.
    os.setsid()
    # Daemons that leave their parents become children of this process, so that it still finds them.
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "cannot adopt orphaned processes")
    if not has_low_priority:
        return []
    # If the kernel groups processes by session, `nice` only counts within a session. See sched(7).
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text(str(NICE))
    # The lowest best-effort priority. In the idle class, an fsync could wait indefinitely.
    return ["nice", "-n", str(NICE)] + (["ionice", "--ignore", "-c", "2", "-n", "7"] if shutil.which("ionice") else [])


def reap():
    """The exit codes of the children that have ended, by process id. As in a shell, a signal counts as 128 plus its number."""
    codes = {}
    with contextlib.suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            pid, status = ended
            codes[pid] = os.WEXITSTATUS(status) if os.WIFEXITED(status) else 128 + os.WTERMSIG(status)
    return codes


def wait_for_end(child, stop_reader):
    while (code := reap().get(child)) is None:
        if select.select([stop_reader], [], [], POLL_SECONDS)[0]:
            return None
    return code


def stop_descendants(group, grace_seconds):
    """Signals the command's process group first, as Ctrl-C would, so that a test can stop its own daemons in the right order."""
    deadline, asked = time.monotonic() + grace_seconds, set()
    is_group_alive = signal_group(group, signal.SIGTERM, signal.SIGCONT)
    while True:
        reap()
        remaining = machine.descendants(os.getpid(), machine.processes())
        if not remaining:
            return
        is_group_alive = is_group_alive and signal_group(group, 0)
        if time.monotonic() >= deadline:
            signal_each(remaining, signal.SIGKILL)
        elif not is_group_alive:
            signal_each(remaining - asked, signal.SIGTERM, signal.SIGCONT)
            asked |= remaining
        time.sleep(POLL_SECONDS)


def signal_group(group, *signals):
    """Returns whether the group still exists. SIGCONT is for brokers that a test has paused."""
    try:
        for number in signals:
            os.killpg(group, number)
    except (ProcessLookupError, PermissionError):
        return False
    return True


def signal_each(pids, *signals):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            for number in signals:
                os.kill(pid, number)
