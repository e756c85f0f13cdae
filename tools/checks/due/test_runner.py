# SPDX-License-Identifier: Apache-2.0
"""Tests of the runner with small shell commands in a temporary repository: python3 -B -m unittest discover tools/checks/due

The tests wait for events, never for a duration, so they also pass on a busy machine.
"""
import fcntl
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from datetime import timedelta
from pathlib import Path

import machine
import table
from check import Check
from table import FAILED, NEVER_RUN, PARTIAL, PASSED, Row

HERE = Path(__file__).resolve().parent
TIMEOUT = 120
PASS = "echo 'test result: ok. 1 passed'"
FAIL = "echo 'test one ... FAILED'"
# Blocks until the test creates the file `go`.
WAIT = 'touch "$OUT/waiting"; until [ -e "$OUT/go" ]; do sleep 0.05; done'

# Starts the real program with the test's checks. The load of other programs is simulated: they are busy while `busy` exists.
DRIVER = """
import itertools, os, sys
from pathlib import Path
import job, machine, main, runner
from check import Check, Seeds
samples, busy = itertools.count(1), Path(os.environ["OUT"], "busy")
machine.foreign_cpu_seconds = lambda _: 1e6 * next(samples) if busy.exists() else 0
machine.WINDOW_SECONDS = job.POLL_SECONDS = 0.01
runner.IDLE_TIMEOUT = 0
exec(os.environ["CHANGES"])
sys.exit(main.main(sys.argv[1:], Path.cwd(), eval(os.environ["CHECKS"])))
"""


def check(name, command=PASS, minutes=0.01, seeds=None, **fields):
    """The source of a check that first appends its name and its seeds to the file `ran`."""
    command = f'echo {name} {"{seeds}" if seeds else ""} >>"$OUT/ran"; {command}'
    return f"Check({name!r}, {command!r}, {minutes}, seeds={f'Seeds{seeds}' if seeds else None}, **{fields!r})"


class RunnerTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.out = Path(directory.name)
        self.root, self.cache = self.out / "repository", self.out / "cache"
        self.checks, self.changes = [], ""
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
        self.environment.update(OUT=str(self.out), ODRADEK_CACHE=str(self.cache), CARGO_TARGET_DIR=str(self.out / "target"))
        self.environment.update(PYTHONPATH=str(HERE), GIT_CONFIG_GLOBAL=os.devnull)
        self.write(self.root / table.PAGE, f"Before.\n{table.BEGIN}{table.END}After.\n")
        self.write(self.root / "tools/checks/build.sh", "")
        self.git("init")
        self.commit("first")

    def write(self, path, text):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def git(self, *arguments):
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.org", *arguments]
        return subprocess.run(command, cwd=self.root, env=self.environment, check=True, capture_output=True, text=True).stdout

    def commit(self, source):
        self.write(self.root / "source", source)
        self.git("add", ".")
        self.git("commit", "--message", source)

    def remove_last_commit(self):
        """Replaces it by one with the same sources."""
        self.git("commit", "--amend", "--message", "reworded")
        self.git("reflog", "expire", "--expire=now", "--all")
        self.git("gc", "--prune=now")

    def start(self, *arguments):
        environment = {**self.environment, "CHECKS": f"[{', '.join(self.checks)}]", "CHANGES": self.changes}
        streams = dict(stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        process = subprocess.Popen([sys.executable, "-B", "-c", DRIVER, *arguments], cwd=self.root, env=environment, **streams)
        self.addCleanup(lambda: process.returncode is None and (process.kill(), process.communicate(timeout=TIMEOUT)))
        return process

    def finish(self, process, code=0):
        """Also waits for the guard, which holds the same pipes."""
        output, progress = process.communicate(timeout=TIMEOUT)
        self.assertEqual(process.returncode, code, output + progress)
        self.assertNotIn("Traceback", progress)
        return output

    def run_due(self, *arguments, code=0):
        return self.finish(self.start(*arguments), code)

    def outcomes(self, *arguments, code=0):
        return {one["name"]: one["outcome"] for one in json.loads(self.run_due("--output=json", *arguments, code=code))["checks"]}

    def wait_for(self, name):
        deadline = time.monotonic() + TIMEOUT
        while not (self.out / name).exists():
            self.assertLess(time.monotonic(), deadline, f"{name} did not appear")
            time.sleep(0.01)
        (self.out / name).unlink()

    def ran(self):
        """The commands that have started since the last call."""
        path = self.out / "ran"
        lines = path.read_text().splitlines() if path.exists() else []
        path.unlink(missing_ok=True)
        return lines

    def table(self, *names):
        return table.Table(self.root, [Check(name, "", 1) for name in names])

    def row(self, name):
        return self.table(name).read()[name]

    def test_the_check_that_has_been_due_longest_runs_first(self):
        ages = {"fresh": 1, "weekly": 9, "daily": 5}
        self.table(*ages).update({name: Row(PASSED, "0123456789", table.now() - timedelta(days)) for name, days in ages.items()})
        self.checks = [check("fresh"), check("weekly"), check("daily", days=1), check("new")]
        states = [(entry["name"], entry["state"]) for entry in json.loads(self.run_due("--list", "--output=json"))]
        self.assertEqual(states, [("new", NEVER_RUN), ("daily", "overdue"), ("weekly", "overdue"), ("fresh", "up to date")])
        self.run_due()
        self.assertEqual(self.ran(), ["new", "daily", "weekly", "fresh"])
        self.assertEqual(self.row("new").commit, self.git("rev-parse", "HEAD")[:10])
        self.assertRegex((self.root / table.PAGE).read_text(), r"(?s)^Before\.\n.*\| new \| passed \|.*After\.\n$")

    def test_names_select_checks_and_targets(self):
        self.checks = [check("a/one"), check("a/two"), check("b/one"), check("b/two")]
        self.run_due("a", "b/two")
        self.assertEqual(self.ran(), ["a/one", "a/two", "b/two"])
        self.run_due("c", code=2)
        self.assertEqual(json.loads(self.run_due("--targets")), ["a", "b"])

    def test_each_run_has_fresh_seeds(self):
        self.checks = [check("a", seeds=(100, 10, 2))]
        for arguments in [], [], ["--skip-runs=3"]:
            self.run_due(*arguments)
        self.assertEqual(self.ran(), [f"a {start}..{start + 10}" for start in (100, 110, 120, 130, 200, 210)])
        self.assertEqual((self.row("a").result, self.row("a").seeds), (PASSED, range(200, 220)))

    def test_an_interrupted_run_tears_down_and_is_continued(self):
        # The daemon has left the process group and its parent. It is stopped too, or else it would keep its lock.
        daemon = 'exec 7>"$OUT/daemon"; flock 7; (setsid sleep 1000 &)'
        second_slice = f"trap 'touch \"$OUT/torn-down\"; exit 1' TERM; {daemon}; {WAIT}"
        self.checks = [check("other"), check("a", f"if [ {{seed}} = 10 ]; then {second_slice}; fi; {PASS}", seeds=(0, 10, 3))]
        for number, code in (signal.SIGINT, 130), (signal.SIGTERM, 130), (signal.SIGKILL, -signal.SIGKILL):
            process = self.start("a")
            self.wait_for("waiting")
            self.run_due(code=4)
            process.send_signal(number)
            self.finish(process, code)
            (self.out / "torn-down").unlink()
            with open(self.out / "daemon") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self.assertEqual((self.row("a").result, self.row("a").seeds), (PARTIAL, range(0, 10)))
        self.assertEqual(self.ran(), ["a 0..10"] + ["a 10..20"] * 3)
        (self.out / "go").touch()
        self.run_due()
        self.assertEqual(self.ran(), ["a 10..20", "a 20..30", "other"])
        self.assertEqual((self.row("a").result, self.row("a").seeds), (PASSED, range(0, 30)))

    def test_the_end_of_the_time_stops_even_a_check_that_ignores_sigterm(self):
        # The runner's clock jumps to the deadline once the check has started.
        self.changes = (
            "runner.MAX_GRACE_SECONDS = 0.1; left = runner.Runner.seconds_left\n"
            "runner.Runner.seconds_left = lambda self: left(self) - 3600 * busy.with_name('waiting').exists()"
        )
        self.checks = [check("too-long", minutes=61), check("a", f"trap '' TERM; {WAIT}"), check("b")]
        self.assertEqual(self.outcomes("--minutes=60"), {"too-long": "does not fit", "a": "stopped", "b": "does not fit"})
        self.assertEqual(self.ran(), ["a"])
        self.assertEqual(self.row("a").result, NEVER_RUN)
        self.assertIn("stopped", self.row("a").notes[0])

    def test_only_a_failure_before_an_interruption_counts(self):
        line, fields = "echo 'fuzz: a: FINDING'", dict(failure="FINDING$")
        for command, code, result in (f'trap "{line}; exit 1" TERM', 130, NEVER_RUN), (line, 1, FAILED):
            self.checks = [check("a", f"{command}; {WAIT}", **fields)]
            process = self.start()
            self.wait_for("waiting")
            process.send_signal(signal.SIGINT)
            self.finish(process, code)
            self.assertEqual(self.row("a").result, result)

    def test_the_next_run_records_a_failure_before_a_sigkill(self):
        for name, command, result in ("after", f'trap "{FAIL}; exit 1" TERM', NEVER_RUN), ("before", FAIL, FAILED):
            self.checks = [check(name, f"{command}; {WAIT}", seeds=(10, 10)), check("other")]
            process = self.start(name)
            self.wait_for("waiting")
            process.kill()
            self.finish(process, -signal.SIGKILL)
            self.run_due("other")
            self.assertEqual(self.row(name).result, result)
        self.assertEqual(self.row("before").seeds, range(10, 20))
        self.checks = [check("before", seeds=(10, 10))]
        self.assertEqual(self.outcomes(code=1), {"before": FAILED})

    def test_a_failure_is_printed_and_kept_while_the_table_is_damaged(self):
        self.checks, page = [check("a", f"{WAIT}; false"), check("other")], self.root / table.PAGE
        text, process = page.read_text(), self.start()
        self.wait_for("waiting")
        page.write_text(text.replace(table.END, f"<<<<<<< HEAD\n{table.END}"))
        (self.out / "go").touch()
        self.assertRegex(process.communicate(timeout=TIMEOUT)[1], r"a: failed.*\n +log: .*\n.*repeat it: ")
        self.assertEqual(process.returncode, 3)
        self.run_due("other", code=3)
        page.write_text(text)
        self.assertIn("FAILING", self.run_due("other"))
        self.assertEqual(self.row("a").result, FAILED)

    def test_a_failure_survives_the_loss_of_its_commit(self):
        self.checks = [check("a", "false")]
        self.run_due(code=1)
        self.remove_last_commit()
        self.checks = [check("a")]
        self.assertEqual(self.outcomes(code=1), {"a": FAILED})
        self.commit("fixed")
        self.assertEqual(self.outcomes(), {"a": PASSED})

    def test_a_run_survives_the_loss_of_its_commit(self):
        self.checks = [check("a", f"{WAIT}; {PASS}"), check("b")]
        process = self.start()
        self.wait_for("waiting")
        self.remove_last_commit()
        (self.out / "go").touch()
        self.finish(process)
        self.assertEqual(self.row("b").result, PASSED)

    def test_load_does_not_excuse_an_earlier_failure(self):
        # The load begins as soon as the runner has measured the time up to the failure.
        self.changes = (
            "sample = machine.LoadMeter.sample\n"
            "machine.LoadMeter.sample = lambda self, is_last=False: (sample(self, is_last), is_last and busy.touch())"
        )
        self.checks = [check("speed", f"{FAIL}; {WAIT}", needs_idle_machine=True)]
        self.assertEqual((self.outcomes(code=1), self.ran()), ({"speed": FAILED}, ["speed"]))

    def test_a_failure_under_load_leaves_a_note(self):
        first_time = f'[ -e "$OUT/go" ] || {{ touch "$OUT/busy"; {FAIL}; exit 1; }}'
        # Only a failure or the end of the command ends a window, so the runner cannot stop the command before its failure.
        self.changes = (
            "sample = machine.LoadMeter.sample; runner.Runner.require_turn = lambda *_: None\n"
            "machine.LoadMeter.sample = lambda self, is_last=False: is_last and sample(self, is_last)"
        )
        self.checks = [
            check("speed", f"{first_time}; {PASS}", needs_idle_machine=True),
            check("other", f'rm "$OUT/busy"; touch "$OUT/go"; {PASS}'),
        ]
        self.run_due()
        self.assertEqual((self.row("speed").result, self.row("speed").notes), (PASSED, ("failed before, on a busy machine",)))

    def test_failed_seeds_are_repeated_until_they_pass_with_other_sources(self):
        self.checks = [check("a", f'[[ {{seed}} != 10 || -e "$OUT/go" ]] || {{ echo lost a record; exit 1; }}; {PASS}', seeds=(0, 10, 2))]
        for expected in ["a 0..10", "a 10..20"], ["a 10..20"]:
            output = self.run_due(code=1)
            self.assertEqual(self.ran(), expected)
        log, repeat = (output.split(label)[1].splitlines()[0] for label in ("log: ", "repeat it: "))
        self.assertEqual(Path(log).read_text(), "lost a record\n")
        repeated = subprocess.run(["bash", "-c", repeat], cwd=self.root, env=self.environment, capture_output=True, text=True)
        self.assertEqual((repeated.stdout, self.ran()), ("lost a record\n", ["a 10..20"]))
        self.assertRegex(self.run_due("--list"), r"FAILING +a .* with seeds 10\.\.20")
        # A commit of the table fixes nothing, so a pass after it was luck.
        self.commit("first")
        (self.out / "go").touch()
        self.run_due(code=1)
        self.assertEqual((self.ran(), self.row("a").result), (["a 10..20"], FAILED))
        self.commit("fixed")
        self.run_due()
        self.assertEqual((self.ran(), self.row("a").result), (["a 10..20", "a 20..30"], PASSED))
        self.assertIn("failed before", self.row("a").notes[0])

    def test_what_did_not_run_is_neither_a_pass_nor_a_failure(self):
        self.checks = [
            check("setup", setup="false"),
            check("build", build="false && true"),
            check("empty", "echo 'test result: ok. 0 passed'"),
            check("filter", "echo 'no test matches: x'; false"),
            check("program", needs=("sh", "no-such-program")),
            check("host", needs=(f"file://{self.out}/no-such-repository",)),
        ]
        outcomes = self.outcomes(code=3)
        self.assertEqual(list(outcomes.values()), ["set-up failed", "build failed", *["ran no test"] * 2, *["impossible here"] * 2])
        self.assertEqual(self.ran(), ["empty", "filter"])
        self.assertEqual({self.row(name).result for name in outcomes}, {NEVER_RUN})
        self.assertRegex(self.run_due("--list"), "impossible here +program .* needs no-such-program")
        self.run_due("program", code=3)

    def test_a_broken_build_keeps_the_last_result(self):
        self.checks = [check("a", "false", build='[ "$(cat source)" = first ]')]
        self.run_due(code=1)
        failed = self.row("a")
        self.commit("second")
        self.assertIn("FAILING", self.run_due(code=3))
        self.assertEqual((self.row("a").result, self.row("a").commit), (FAILED, failed.commit))

    def test_checks_see_neither_edits_nor_the_variables_of_the_caller(self):
        self.environment.update(ODRADEK_BIN="other", ARGS="a", MAKEFLAGS="ARGS=a")
        is_clean = '[ "$(cat source)" = first ] && [ ! -e extra ] && [ -z "${ODRADEK_BIN:-}${ARGS:-}${MAKEFLAGS:-}" ]'
        self.checks = [check(name, f"{WAIT}; {is_clean} && echo changed | tee source extra && {PASS}") for name in "ab"]
        self.write(self.root / "source", "uncommitted")
        process = self.start()
        self.wait_for("waiting")
        self.commit("second")
        (self.out / "go").touch()
        self.finish(process)
        self.assertEqual(self.git("status", "--short").split(), ["M", table.PAGE])

    def test_the_build_is_copied_and_renewed_after_a_change(self):
        original, copy = self.out / "target/debug", self.cache / "due/target/debug"
        built = "build/crate/hash/fingerprint/invoked.timestamp"
        for name in built, "incremental/state":
            self.write(original / name, "first")
        self.checks = [check("a", build='touch "$CARGO_TARGET_DIR/debug/own"')]
        # A build of the user holds this lock. It must neither delay the copy nor reach it.
        with open(self.out / "target/checkout.lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
            self.run_due()
        self.assertFalse(copy.with_name("checkout.lock").exists())
        self.assertEqual((copy / built).stat().st_mtime_ns, (original / built).stat().st_mtime_ns)
        self.assertEqual([(copy / "incremental").exists(), (copy / "own").exists(), (original / "own").exists()], [False, True, False])
        self.write(original / built, "second")
        os.utime(original / built, (time.time() + 10,) * 2)
        self.run_due()
        self.assertEqual((copy / built).read_text(), "first")
        self.commit("second")
        self.run_due()
        self.assertEqual((copy / built).read_text(), "second")

    def test_only_measurements_keep_their_priority(self):
        self.checks = [check(name, f'nice >"$OUT/{name}"; {PASS}', needs_idle_machine=name == "speed") for name in ("other", "speed")]
        self.run_due()
        self.assertEqual([int((self.out / name).read_text()) for name in ("speed", "other")], [os.nice(0), min(os.nice(0) + 10, 19)])

    def test_a_measurement_on_a_busy_machine_has_no_result(self):
        for ending in PASS, "false", WAIT:
            (self.out / "busy").unlink(missing_ok=True)
            self.checks = [check("speed", f'touch "$OUT/busy"; {ending}', needs_idle_machine=True)]
            self.assertEqual(self.outcomes(), {"speed": "disturbed"})
            self.assertEqual((self.ran(), self.row("speed").result), (["speed"], NEVER_RUN))
        self.assertEqual((self.outcomes(), self.ran()), ({"speed": "machine busy"}, []))
        # The measurement gets its second attempt after the other checks.
        self.checks = [check("speed", needs_idle_machine=True), check("other", f'rm "$OUT/busy"; {PASS}')]
        self.assertEqual((self.outcomes(), self.ran()), ({"speed": PASSED, "other": PASSED}, ["other", "speed"]))

    def test_only_other_programs_count_as_load(self):
        own, process = os.getpid(), machine.Process
        processes = {own: process(0, 1, False), -1: process(own, 2, False), -2: process(-1, 4, False)}
        processes.update({-3: process(0, 8, True), -4: process(0, 16, False)})
        self.assertEqual(machine.foreign_cpu_seconds(processes), 16 / os.sysconf("SC_CLK_TCK"))
        self.assertEqual(machine.processes()[own].parent, os.getppid())

    def test_a_damaged_table_is_left_alone(self):
        self.checks = [check("a")]
        text = f"{table.BEGIN}<<<<<<< HEAD\n{table.END}"
        self.write(self.root / table.PAGE, text)
        self.run_due(code=3)
        self.assertEqual(((self.root / table.PAGE).read_text(), self.ran()), (text, []))
