# SPDX-License-Identifier: Apache-2.0
"""Runs checks one after another within the given time, and records each result as soon as it is known."""
import contextlib
import json
import math
import re
import signal
import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Optional

import job
import machine
import table
from check import format_seeds
from table import FAILED, PARTIAL, Row

# The outcomes besides the results of the table. None of them says anything about the product.
SETUP_FAILED, BUILD_FAILED, NO_TEST = "set-up failed", "build failed", "ran no test"
IMPOSSIBLE, NO_TIME, STOPPED, BUSY, DISTURBED = "impossible here", "does not fit", "stopped", "machine busy", "disturbed"

# The time between SIGTERM and SIGKILL. It lies within MINUTES, and takes at most a tenth of them.
MAX_GRACE_SECONDS = 90
# How long a run with nothing else to do waits for an idle machine.
IDLE_TIMEOUT = 600
# A check that was stopped at the end of MINUTES is next started with this much more time, so that it cannot use up every run.
STOPPED_FACTOR = 1.25
COMMIT_LENGTH = 10


@dataclass
class Outcome:
    """What has become of a check in this run."""

    name: str
    outcome: str
    detail: str = ""
    seeds: Optional[range] = None
    seconds: int = 0
    build_seconds: int = 0
    log: str = ""
    # The command that repeats a failure in the user's checkout.
    repeat: str = ""


class NoResult(Exception):
    """Ends the attempt at a check without a result for the table."""

    def __init__(self, outcome, detail="", log="", command="", has_failed_under_load=False):
        super().__init__(outcome)
        self.has_failed_under_load = has_failed_under_load
        self.fields = dict(outcome=outcome, detail=detail, log=str(log), repeat=command and with_build_functions(command))


def say(text):
    # The terminal may be gone.
    with contextlib.suppress(OSError):
        print(f"check-due: {text}", file=sys.stderr, flush=True)


def with_build_functions(command):
    return f"(. tools/checks/build.sh && {command})"


def contains(log, pattern):
    return LogSearch(log, pattern).has_match()


class LogSearch:
    """Searches a growing log for a line that the command printed before it was stopped."""

    def __init__(self, log, pattern):
        self.log, self.regex, self.offset = log, re.compile(pattern), 0

    def has_match(self):
        with open(self.log, "rb") as lines:
            lines.seek(self.offset)
            for line in lines:
                text = line.decode(errors="replace").rstrip("\n")
                # The rest of an incomplete line may change its meaning.
                if text == job.STOP_LINE or not line.endswith(b"\n"):
                    break
                if self.regex.search(text):
                    return True
                self.offset += len(line)
        return False


class Runner:
    def __init__(self, workspace, results, minutes, skipped_runs):
        self.workspace, self.results, self.skipped_runs = workspace, results, skipped_runs
        self.grace_seconds = min(MAX_GRACE_SECONDS, 60 * minutes / 10)
        self.deadline = time.monotonic() + 60 * minutes - self.grace_seconds
        self.commit = workspace.head()
        self.sources = workspace.sources(self.commit)
        self.is_interrupted = False
        self.has_copied_builds = False
        # The last successful set-up and build. Only the last one counts, since different builds write the same images.
        self.prepared = None
        # A set-up or a build that has failed is not tried again for the next check.
        self.broken = {}

    def run(self, checks):
        """Returns the outcome of each check."""
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            # Under `nohup`, a closed terminal must not end the run.
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, self.interrupt)
        self.record_earlier_failure()
        self.workspace.remove_old_logs()
        say(f"checking commit {self.commit[:COMMIT_LENGTH]} in {self.workspace.checkout}")
        if self.workspace.has_uncommitted_changes():
            say("your uncommitted changes are not checked")
        queue = table.in_order(checks, self.results.read())
        outcomes = {check.name: self.attempt(check, idle_timeout=0) for check in queue}
        # The checks that have found the machine busy get a second attempt, and wait for it until one of them gives up.
        idle_timeout = IDLE_TIMEOUT
        for check in queue:
            if outcomes[check.name].outcome in (BUSY, DISTURBED):
                second = self.attempt(check, idle_timeout)
                if second.outcome == BUSY:
                    idle_timeout = 0
                if second.outcome not in (NO_TIME, BUSY):
                    outcomes[check.name] = second
        return list(outcomes.values())

    def save_unrecorded(self, check, row, log, has_failed):
        """`row` is the one that the table gets if the slice has failed, or if its log shows a failure."""
        saved = dict(row=table.format_row(check.name, row), log=str(log), failure=check.failure, has_failed=has_failed)
        table.write_atomically(self.workspace.unrecorded, json.dumps(saved))

    def record_earlier_failure(self):
        """Records a failure of the previous run, if that run was killed or could not write the table."""
        if not self.workspace.unrecorded.exists():
            return
        saved = json.loads(self.workspace.unrecorded.read_text())
        (name, row), log = table.parse_row(saved["row"]), Path(saved["log"])
        if saved["has_failed"] or (log.exists() and contains(log, saved["failure"])):
            say(f"{name}: failed in the previous run, which could not record it\n  log: {log}")
            self.results.update({name: row})
        self.workspace.unrecorded.unlink()

    def interrupt(self, *_):
        self.is_interrupted = True

    def seconds_left(self):
        return 0 if self.is_interrupted else self.deadline - time.monotonic()

    def attempt(self, check, idle_timeout):
        """Runs the remaining slices of a check."""
        outcome = Outcome(check.name, PARTIAL)
        try:
            self.require_needs(check)
            self.require_turn(check, idle_timeout)
            logs = self.workspace.new_log_directory(check.name)
            outcome.build_seconds = build_seconds = self.prepare(check, logs)
            while outcome.outcome == PARTIAL:
                self.require_turn(check, idle_timeout)
                outcome = self.run_slice(check, logs, build_seconds, outcome)
                build_seconds = 0
        except NoResult as ended:
            outcome = replace(outcome, **ended.fields)
            self.note_attempt(check, outcome, ended.has_failed_under_load)
        if outcome.outcome != NO_TIME:
            say(f"{check.name}: {outcome.outcome}" + (f" ({outcome.detail})" if outcome.detail else ""))
        if outcome.repeat or outcome.outcome in (STOPPED, DISTURBED):
            say(f"  log: {outcome.log}")
        if outcome.repeat:
            say(f"  repeat it: {outcome.repeat}")
        return outcome

    def note_attempt(self, check, outcome, has_failed_under_load):
        row = self.results.read()[check.name]
        if outcome.outcome in (SETUP_FAILED, BUILD_FAILED, NO_TEST, DISTURBED, STOPPED) and not self.is_interrupted:
            reason = f"{outcome.outcome} at {self.commit[:COMMIT_LENGTH]} ({outcome.detail})"
            self.results.update({check.name: table.after_attempt(row, reason, has_failed_under_load)})
        # A check that runs on another machine needs no explanation.
        elif outcome.outcome == IMPOSSIBLE and row.result == table.NEVER_RUN and not row.notes:
            self.results.update({check.name: table.after_attempt(row, outcome.detail)})

    def require_needs(self, check):
        # A probe takes time too.
        if check.needs and self.seconds_left() <= machine.PROBE_TIMEOUT:
            raise NoResult(NO_TIME, "no time was left")
        if missing := machine.missing_needs(check):
            raise NoResult(IMPOSSIBLE, "needs " + ", ".join(missing))

    def require_turn(self, check, idle_timeout):
        """Returns when a slice can start: there is enough time left, and the machine is idle if it has to be."""
        expected, give_up = self.workspace.slice_seconds(check), time.monotonic() + idle_timeout
        meter = machine.LoadMeter() if check.needs_idle_machine else None
        while self.seconds_left() > expected:
            if not meter or (meter.windows and not meter.was_busy):
                return
            if meter.was_busy:
                if time.monotonic() >= give_up:
                    raise NoResult(BUSY, "it needs an idle machine")
                say(f"{check.name}: waiting for an idle machine")
                meter = machine.LoadMeter()
            time.sleep(job.POLL_SECONDS)
            meter.sample()
        raise NoResult(NO_TIME, f"needs about {math.ceil(expected / 60)} min at a stretch")

    def prepare(self, check, logs):
        """Brings the copy up to date, installs tools and compiles. Returns the seconds that this took."""
        started, workspace = time.monotonic(), self.workspace
        say(f"{check.name}: building; logs are in {logs}")
        if not self.has_copied_builds:
            self.run_preparation(workspace.copy_builds_command(self.sources), workspace.directory, logs / "setup.log", SETUP_FAILED)
            self.has_copied_builds = True
        # Each time, since a check may have changed files.
        self.run_preparation(workspace.checkout_command(self.commit), workspace.directory, logs / "setup.log", SETUP_FAILED)
        if self.prepared != (check.setup, check.build):
            self.prepared = None
            for command, log, failure in (check.setup, "setup.log", SETUP_FAILED), (check.build, "build.log", BUILD_FAILED):
                if command:
                    self.run_preparation(command, workspace.checkout, logs / log, failure)
            self.prepared = (check.setup, check.build)
        return round(time.monotonic() - started)

    def run_preparation(self, command, directory, log, failure):
        if command not in self.broken:
            code = self.execute(command, directory, log, has_low_priority=True)
            if code == 0:
                return
            if code is None:
                raise NoResult(STOPPED, "during the build, which the next run continues", log)
            self.broken[command] = NoResult(failure, f"exit code {code}", log, command)
        raise self.broken[command]

    def execute(self, command, directory, log, has_low_priority, should_stop=lambda: False):
        code = job.run(
            with_build_functions(command) if directory == self.workspace.checkout else command,
            directory,
            self.workspace.environment(log),
            log,
            has_low_priority=has_low_priority,
            grace_seconds=self.grace_seconds,
            should_stop=lambda: should_stop() or self.seconds_left() <= 0,
        )
        # A service manager signals all processes at once, so the command may have failed because of the same signal.
        return None if code and self.is_interrupted else code

    def run_slice(self, check, logs, build_seconds, so_far):
        """Runs the next slice and records its result. Returns `so_far` with this slice added."""
        seeds = table.next_seeds(check, self.results.read()[check.name], self.skipped_runs)
        log = logs / (f"seeds-{format_seeds(seeds)}.log" if seeds else "check.log")
        with_seeds = f" seeds {format_seeds(seeds)}" if seeds else ""
        built = f" after {build_seconds} s of building" if build_seconds else ""
        say(f"{check.name}: running{with_seeds}{built}; about {math.ceil(self.workspace.slice_seconds(check) / 60)} min")
        new = Row(FAILED, self.commit[:COMMIT_LENGTH], table.now(), seeds, 0, build_seconds, sources=self.sources)
        self.save_unrecorded(check, new, log, has_failed=False)
        started, meter, command = time.monotonic(), machine.LoadMeter(), check.command_for(seeds)
        try:
            has_passed = self.judge(check, command, log, meter)
        except NoResult:
            self.workspace.unrecorded.unlink()
            raise
        seconds = time.monotonic() - started

        new = replace(new, date=table.now(), seconds=round(seconds))
        if has_passed:
            self.workspace.unrecorded.unlink()
            self.workspace.save_slice_seconds(check, seconds)
            new = table.after_pass(check, self.results.read()[check.name], new)
            self.results.update({check.name: new})
        else:
            if meter.was_busy and not check.needs_idle_machine:
                new = replace(new, notes=("other programs kept the machine busy",))
            self.record_failure(check, new, log)
        repeat = with_build_functions(command) if new.result == FAILED else ""
        total = so_far.seconds + round(seconds)
        return Outcome(check.name, new.result, "; ".join(new.notes), new.seeds, total, so_far.build_seconds, str(log), repeat)

    def record_failure(self, check, row, log):
        try:
            self.save_unrecorded(check, row, log, has_failed=True)
            self.results.update({check.name: row})
        except (table.TableError, OSError):
            say(f"{check.name}: failed, and the next run must record it\n  log: {log}")
            say(f"  repeat it: {with_build_functions(check.command_for(row.seeds))}")
            raise
        self.workspace.unrecorded.unlink()

    def judge(self, check, command, log, meter):
        """Runs the command of a check, and returns whether it has passed."""
        started, failure, has_failed_while_idle = time.monotonic(), LogSearch(log, check.failure), False
        log.touch()

        def is_disturbed(is_last=False):
            nonlocal has_failed_while_idle
            # The first failure ends the window of the meter, so that later load cannot excuse it.
            is_first_failure = check.needs_idle_machine and not has_failed_while_idle and failure.has_match()
            meter.sample(is_last or is_first_failure)
            has_failed_while_idle |= is_first_failure and not meter.was_busy
            return check.needs_idle_machine and meter.was_busy

        code = self.execute(command, self.workspace.checkout, log, not check.needs_idle_machine, is_disturbed)
        if is_disturbed(is_last=True) and not has_failed_while_idle:
            raise NoResult(DISTURBED, "other programs used the processors", log, has_failed_under_load=bool(code) or failure.has_match())
        # A test that has failed may not fail again, so neither a stop nor the exit code overrules it.
        if failure.has_match():
            return False
        if code is None:
            seconds = time.monotonic() - started
            if not self.is_interrupted:
                self.workspace.save_slice_seconds(check, max(STOPPED_FACTOR * seconds, self.workspace.slice_seconds(check)))
            raise NoResult(STOPPED, f"after {seconds:.0f} s", log)
        if code == 0:
            if check.evidence and not contains(log, check.evidence):
                raise NoResult(NO_TEST, "its output does not show that a test has passed", log, command)
            return True
        if contains(log, r"^no test matches: "):
            raise NoResult(NO_TEST, "a filter selects no test", log, command)
        if contains(log, r"^error: could not compile "):
            raise NoResult(BUILD_FAILED, "within the command of the check", log, command)
        return False
