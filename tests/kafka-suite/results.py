# SPDX-License-Identifier: Apache-2.0
"""Stores the results of each class, and compares them with known-failures.txt."""
import fnmatch
import json
import re
from typing import NamedTuple

PASSED, FAILED, NOT_APPLICABLE = "passed", "failed", "not applicable"
CATEGORIES = ("deliberate", "open", "unstable", NOT_APPLICABLE)
# The name under which a failure outside of any test is stored, as in Worker.java.
WHOLE_CLASS = "(class)"
# The start of the message after a panic or a fatal error of a broker, as in Worker.java.
CRASH = "A broker crashed"


class ClassResults:
    """The results of one class. They are saved after each test, so that an interrupted run can continue."""

    def __init__(self, test_class, directory, only=""):
        self.test_class = test_class
        self.only = only
        self.path = directory / f"{test_class.name}.json"
        self.log = directory / f"{test_class.name}.log"
        saved = json.loads(self.path.read_text()) if self.path.exists() else {}
        self.tests = saved.get("tests", {})
        self.is_complete = saved.get("complete", False)
        # The tests that run a second time, after an unexpected failure.
        self.retried = set(saved.get("retried", []))

    def selected(self):
        return {name: test for name, test in self.tests.items() if name == WHOLE_CLASS or re.search(self.only, name)}

    def has_crashed(self):
        return any(test["message"].startswith(CRASH) for test in self.selected().values())

    def record(self, name, result, details=""):
        if name in self.retried and result["verdict"] == NOT_APPLICABLE:
            result = result | {"verdict": FAILED, "message": f"failed, then not applicable: {result['message']}"}
        self.tests[name] = result
        if details:
            with open(self.log, "a") as log:
                log.write(f"=== {name}: {result['verdict']}\n{details}\n")
        self.save()

    def forget(self, names, is_retry=False):
        # A failure of the whole class, such as a crash of its shared cluster, cannot recur unless its tests run again.
        for name in list(self.selected()) if WHOLE_CLASS in names else names:
            del self.tests[name]
            self.is_complete = False
        self.retried = self.retried | set(names) if is_retry else self.retried - set(names)
        if names and not self.tests and not is_retry:
            self.retried.clear()
        if not self.tests and not self.retried:
            self.log.unlink(missing_ok=True)

    def save(self):
        new = self.path.with_suffix(".new")
        saved = {"complete": self.is_complete, "retried": sorted(self.retried), "tests": self.tests}
        new.write_text(json.dumps(saved, indent=1))
        new.replace(self.path)


class Entry(NamedTuple):
    """A line of known-failures.txt, with its heading."""

    category: str
    reason: str
    class_name: str
    test: str
    message: str

    def names_class(self, test_class):
        return f".{test_class.name}".endswith(f".{self.class_name}")

    def names(self, test_class, test):
        return self.names_class(test_class) and any(fnmatch.fnmatchcase(test, self.test + end) for end in ("", "/*"))


def parse_known(text):
    entries, heading = [], None
    for line in map(str.strip, text.splitlines()):
        if not line or line.startswith("#"):
            continue
        if (match := re.fullmatch(r"\[(.+?)\] (.+)", line)) and match[1] in CATEGORIES:
            heading = match.groups()
        elif heading and (match := re.fullmatch(r"([\w.$]+) (\S+)(?: ~ (.+))?", line)):
            entries.append(Entry(*heading, *match.groups("")))
        else:
            raise ValueError(f"known-failures.txt: expected `[CATEGORY] REASON` or `CLASS TEST [~ TEXT]`: {line}")
    return entries


def explanation(known, results, name):
    """The entry that explains a failed test, or None."""
    message = results.tests[name]["message"]
    entries = (entry for entry in known if entry.names(results.test_class, name) and entry.message in message)
    return next((entry for entry in entries if CRASH in entry.message or not message.startswith(CRASH)), None)


def new_failures(known, results):
    failed = [name for name, test in results.selected().items() if test["verdict"] == FAILED]
    return [name for name in failed if not explanation(known, results, name)]


def problems(known, results):
    """Yields a line for each difference between the results of a class and the known failures."""
    test_class, tests = results.test_class, results.selected()
    if not tests or not (results.is_complete or results.only):
        yield f"results are missing: {test_class.name}"
    for name in new_failures(known, results):
        yield f"new failure: {test_class.simple_name} {name} ~ {tests[name]['message'][:200]}"
    for entry in known:
        if not entry.names_class(test_class):
            continue
        verdicts = {name: test["verdict"] for name, test in tests.items() if entry.names(test_class, name)}
        if not verdicts and results.is_complete and not results.only:
            yield f"listed, but there is no such test: {entry.class_name} {entry.test}"
        for name, verdict in verdicts.items():
            if verdict != FAILED and entry.category != "unstable":
                yield f"listed, but {verdict}: {entry.class_name} {name}"
