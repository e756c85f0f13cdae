# SPDX-License-Identifier: Apache-2.0
"""Compares the list of long checks with the Makefile, the table and the tests, without compiling anything."""
import re
import runpy
import subprocess
import sys
import unittest
from pathlib import Path
from unittest import mock

import table
from catalog import CHECKS, EXCEPTIONS

ROOT = Path(__file__).resolve().parents[3]


def read(path):
    return (ROOT / path).read_text()


def commands(target):
    return " ".join(check.command for check in CHECKS if check.target == target)


def words_after(pattern, target):
    return {word for found in re.findall(pattern, commands(target)) for word in found.split()}


class CatalogTest(unittest.TestCase):
    def test_each_target_is_a_check_or_an_exception(self):
        described = set(re.findall(r"^([a-z0-9-]+):.*## ", read("Makefile"), re.MULTILINE))
        listed = sorted([*{check.target for check in CHECKS}, *" ".join(EXCEPTIONS.values()).split()])
        self.assertEqual(listed, sorted(described), "add a new target to CHECKS or to EXCEPTIONS in catalog.py")

    def test_the_table_has_one_row_for_each_check(self):
        names = re.findall(r"^\| (\S+) \|", read(table.PAGE).partition(table.HEADER)[2], re.MULTILINE)
        self.assertEqual(names, [check.name for check in CHECKS], "run `make check-due ARGS=--update-table`")
        self.assertEqual(len(table.Table(ROOT, CHECKS).read()), len(CHECKS))

    def test_commands_are_valid_and_take_their_seeds(self):
        for check in CHECKS:
            self.assertEqual("{seed" in check.command, check.seeds is not None, check.name)
        script = "\n".join(line for check in CHECKS for line in (check.setup, check.build, check.command_for(range(1))))
        subprocess.run(["bash", "-n"], input=script, text=True, check=True)

    def test_the_named_tests_programs_and_variables_exist(self):
        search = ["git", "grep", "-h", "-o", "-E", r"(fn|mod) [a-z0-9_]+|ODRADEK_[A-Z_]+", "--", "*.rs"]
        names = " ".join(set(subprocess.check_output(search, cwd=ROOT, text=True).split())) + read("tools/checks/build.sh")
        paths = subprocess.check_output(["git", "ls-files", "*.rs"], cwd=ROOT, text=True)
        for check in CHECKS:
            line = f"{check.build} {check.command}"
            for program in re.findall(r"--test (\S+)", line):
                self.assertTrue(re.search(rf"/tests/{program}(/main)?\.rs$", paths, re.MULTILINE), f"{check.name}: {program}")
            filters = [word for word in re.findall(r"(?<![\w/{-])[a-z0-9_:]+(?![\w/-])", line) if "_" in word or "::" in word]
            # The tests of volumes assemble the names of their variables.
            variables = re.findall(r"ODRADEK_(?!VOLUMES_)[A-Z_]+", line)
            for name in variables + [name for word in filters for name in word.split("::")]:
                self.assertTrue(name in names, f"{check.name}: {name}")

    def test_failures_are_told_from_the_lines_of_passing_runs(self):
        # For each check, lines that show a failure, and similar lines of a passing run.
        samples = {
            "sim/cluster": (
                ["test a::b ... FAILED", "FAILED", "seed 7: an assertion failed", "test a::b ... seed 7: a record is lost"],
                ["test a::b ... ok", "Bug: seed 7, found by a lost record", "Bug: seed 7: lost", "thread 'a' panicked at a.rs:1:1:"],
            ),
            "check-operator/histories": (["seed 7 failed []: a", "seed 7 failed: a"], ["seed 7 is clean", "Bug: seed 7 finds it: a"]),
            "check-balancing/goals": ([], ["  seed 7: too many moves", "test a ...   seed 7: too many moves", "seed 7"]),
            "check-volumes/one-broker": (["3/90 FAILED: a record is lost"], ["connector a is FAILED"]),
            "check-backups/sweep": (["FAILED: a: no object was damaged"], ["passed with 2 damaged objects: a"]),
            "fuzz/a-to-q": (["fuzz: a: FINDING"], ["fuzz: a: no finding; #9 DONE"]),
            "check-console/speed": (["  ✖ a step", "a  9 ms  goal 5 ms  MISSED"], ["  ✔ a step", "a  4 ms  goal 5 ms", "ℹ fail 0"]),
            "check-kafka-suite/admin": (["new failure: ATest b()", "FAIL"], ["ATest: 3 passed, 1 failed (9 s, 2 classes wait)"]),
            "check-isolation": (["3/90 a/b: the broker ended"], ["3/90 a/b: ok"]),
            "check-clients-failover": (["odradek-failover: limits were exceeded:"], ["java: 2 records failed, the first one: a"]),
            "demo": (["logs, events and resources: /a"], ["# Kill it"]),
        }
        patterns = {check.name: check.failure for check in CHECKS}
        for name, (failing, passing) in samples.items():
            self.assertEqual([line for line in failing + passing if re.search(patterns[name], line)], failing, name)

    def test_the_parts_cover_all_searches_of_the_model(self):
        large = read("tests/sim/tests/sim/model.rs").partition("fn large()")[2].partition("\n}")[0]
        searches, selected = re.findall(r'\("(.+?)",', large), re.findall(r"ODRADEK_SEARCH='(.+?)'", commands("model"))
        self.assertTrue(searches)
        self.assertEqual([name for name in searches if not any(part in name for part in selected)], [])

    def test_the_parts_give_fresh_seeds_to_all_simulations(self):
        variables = subprocess.check_output(["git", "grep", "-h", "-o", "ODRADEK_[A-Z_]*SEEDS", "tests/sim"], cwd=ROOT, text=True)
        self.assertEqual(words_after(r"(\w+)={seeds}", "sim") | words_after(r"(\w+)={seeds}", "sim-mistakes"), set(variables.split()))

    def test_the_parts_cover_the_console_and_the_release(self):
        for target, script in ("check-console", "tools/checks/console"), ("check-release", "tools/release/check"):
            parts = re.search(r"^all(?:_parts)?=\((.+)\)$", read(script), re.MULTILINE)[1].split()
            self.assertEqual(words_after(r"ARGS='?((?<=')[^']+|\S+)", target), set(parts))

    def test_the_parts_cover_all_areas_of_kafkas_tests(self):
        suite = ROOT / "tests/kafka-suite"
        with mock.patch.object(sys, "path", [str(suite), *sys.path]):
            areas = runpy.run_path(str(suite / "page.py"))["AREAS"]
        self.assertEqual(words_after(r"--area (\S+)", "check-kafka-suite"), set(areas))
