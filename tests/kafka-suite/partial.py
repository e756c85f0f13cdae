# SPDX-License-Identifier: Apache-2.0
"""Replaces the results of some tests on the page of results, for --update-page (docs/design/kafka-suite.md)."""
import re
from typing import NamedTuple

import page


class Earlier(NamedTuple):
    """The outcome with which the page counts the tests of a selector, CLASS[:TEST]."""

    outcome: str
    reason: str
    selector: str

    def selects(self, row):
        pattern, _, only = self.selector.partition(":")
        return row.test_class.matches(pattern) and re.search(only, row.test)


def parse(text):
    entries, heading = [], None
    for line in filter(None, map(str.strip, re.sub("(?m)^#.*", "", text).splitlines())):
        if (match := re.fullmatch(r"\[(.+?)\] ?(.*)", line)) and match[1] in page.COLUMNS:
            heading = match.groups()
        elif heading and " " not in line:
            entries.append(Earlier(*heading, line))
        else:
            raise ValueError(f"expected `[OUTCOME] REASON` or `CLASS[:TEST]`: {line}")
    if not entries:
        raise ValueError("the file selects no tests")
    return entries


def update(root, earlier, rows):
    """Moves each test from its earlier outcome to its new one, so the number of tests in each area stays the same."""
    totals = page.read(root)
    for row in rows:
        entry = next((entry for entry in earlier if entry.selects(row)), None)
        if not entry:
            raise ValueError(f"the file states no earlier outcome for {row.test_class.name} {row.test}")
        totals.remove(row._replace(outcome=entry.outcome, reason=entry.reason))
    for row in rows:
        totals.add(row)
    parts = ", ".join(f"{title}: {len(part)}" for title, part in page.by_area(rows).items())
    builds = len({row.build for row in rows})
    totals.notes.append(
        f"The results of {len(rows)} tests ({parts}) come from a later, partial run"
        f"{f' with {builds} builds' if builds > 1 else ''}. That run did not repeat the other tests."
    )
    page.write(root, totals)
