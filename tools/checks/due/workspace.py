# SPDX-License-Identifier: Apache-2.0
"""The runner's directory in the cache: its lock, the copies of the sources and of the build, logs, and measured durations."""
import fcntl
import hashlib
import json
import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path

import table

MAX_LOG_DAYS = 30
HASH_LENGTH = 10
# The output must be the same on each machine, whatever the configuration of Git.
LIST_FILES = ("-c", "core.quotePath=true", "ls-tree", "-r", "--full-tree")
# These variables would change what a check runs, or lead it to the user's own programs, repository or cluster.
REMOVED_PREFIXES = ("ODRADEK_", "E2E_", "MAKE", "GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")
REMOVED_VARIABLES = {
    "MFLAGS", "ARGS", "MINUTES", "SEEDS", "FROM", "FUZZ_SECONDS", "KEEP", "RELEASE", "REGISTRY", "PROGRAMS", "OTHER", "ARCHITECTURES",
}
# These only describe the machine.
KEPT_VARIABLES = {"ODRADEK_CACHE", "ODRADEK_CHROMIUM", "ODRADEK_KIND_NODE_IMAGE", "ODRADEK_THREADS"}


class AlreadyRunning(Exception):
    """Another run holds the lock."""


class Workspace:
    def __init__(self, root):
        """`root` is the user's checkout."""
        self.root = root
        user_cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
        cache = Path(os.environ.get("ODRADEK_CACHE") or Path(user_cache, "odradek")).absolute()
        self.users_target = Path(os.environ.get("CARGO_TARGET_DIR") or cache / "target").absolute()
        self.directory = cache / "due"
        self.checkout, self.target = self.directory / "checkout", self.directory / "target"
        self.durations = self.directory / "durations.json"
        # Describes the running slice until its result is in the table, so that the next run can record a failure instead.
        self.unrecorded = self.directory / "unrecorded.json"
        self._lock = None

    def lock(self):
        """Holds the lock until this process and its guards have ended."""
        self.directory.mkdir(parents=True, exist_ok=True)
        self._lock = open(self.directory / "lock", "a+")
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self._lock.seek(0)
            raise AlreadyRunning(f"another run (process {self._lock.read()}) is active, or is still stopping its check") from None
        self._lock.truncate(0)
        self._lock.write(str(os.getpid()))
        self._lock.flush()

    def head(self):
        return git(self.root, "rev-parse", "HEAD", check=True).stdout.strip()

    def sources(self, commit):
        return hash_sources(git(self.root, *LIST_FILES, commit, check=True).stdout)

    def has_uncommitted_changes(self):
        return git(self.root, "diff", "--quiet", "HEAD", "--", ".", f":!{table.PAGE}").returncode != 0

    def checkout_command(self, commit):
        return snapshot("checkout", self.root, commit, self.checkout)

    def copy_builds_command(self, sources):
        """After a change of the sources, the user's newer build probably has more of them than the one of the previous run."""
        previous = git(self.directory, "--git-dir", self.checkout / ".git", *LIST_FILES, "HEAD")
        is_current = hash_sources(previous.stdout) == sources
        return snapshot("builds", self.users_target, self.target, *([] if is_current else ["--renew"]))

    def environment(self, log):
        def is_inherited(name):
            return name in KEPT_VARIABLES or not (name.startswith(REMOVED_PREFIXES) or name in REMOVED_VARIABLES)

        inherited = {name: value for name, value in os.environ.items() if is_inherited(name)}
        # The runner searches the output, so it must have no colours.
        own = dict(CARGO_TARGET_DIR=str(self.target), E2E_ARTIFACTS=str(log.with_name("e2e-failures")), CARGO_TERM_COLOR="never")
        inherited.pop("FORCE_COLOR", None)
        return {**inherited, **own}

    def new_log_directory(self, name):
        directory = self.directory / "logs" / f"{table.now():%Y%m%d-%H%M%S-%f}-{name.replace('/', '-')}"
        directory.mkdir(parents=True)
        return directory

    def remove_old_logs(self):
        for directory in (self.directory / "logs").glob("*"):
            if directory.stat().st_mtime < time.time() - MAX_LOG_DAYS * 24 * 3600:
                shutil.rmtree(directory, ignore_errors=True)

    def slice_seconds(self, check):
        """The expected duration of one slice. Measurements stay out of the table, since they hold only for this machine."""
        return self._read_durations().get(check.name, 60 * check.minutes / check.slices)

    def save_slice_seconds(self, check, seconds):
        table.write_atomically(self.durations, json.dumps({**self._read_durations(), check.name: seconds}, indent=2))

    def _read_durations(self):
        try:
            return json.loads(self.durations.read_text())
        except (FileNotFoundError, ValueError):
            return {}


def hash_sources(tree):
    """A hash of the output of `git ls-tree -r`. It leaves out the page with the table, since a commit of results fixes nothing."""
    files = [line for line in tree.splitlines() if not line.endswith(f"\t{table.PAGE}")]
    return hashlib.sha256("\n".join(files).encode()).hexdigest()[:HASH_LENGTH]


def git(directory, *arguments, check=False):
    return subprocess.run(["git", *arguments], cwd=directory, capture_output=True, text=True, check=check)


def snapshot(*arguments):
    return shlex.join(map(str, [Path(__file__).with_name("snapshot.sh"), *arguments]))
