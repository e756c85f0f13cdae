# SPDX-License-Identifier: Apache-2.0
"""The committed table of results, and the rules by which a row changes.

The table alone determines which checks and seeds come next, so that another clone continues where this one has stopped.
"""
import os
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone
from typing import Optional

from check import format_seeds

PAGE = "docs/design/long-checks.md"
BEGIN, END = "<!-- long-checks:begin -->\n", "<!-- long-checks:end -->\n"
HEADER = "| check | result | commit | sources | date (UTC) | seeds | duration | build | notes |\n|--|--|--|--|--|--|--|--|--|\n"
DATE_FORMAT = "%Y-%m-%d %H:%M"

NEVER_RUN, PASSED, PARTIAL, FAILED = "never run", "passed", "partial", "failed"
# Begins the note about an attempt that gave no result.
ATTEMPT = "no result on"
# The note about a measurement that failed only after other programs had begun to disturb it. It is no result.
FAILED_UNDER_LOAD = "failed on a busy machine"


class TableError(Exception):
    """The page is missing or damaged, for example by a merge conflict."""


@dataclass(frozen=True)
class Row:
    """The last result of a check."""

    result: str = NEVER_RUN
    commit: str = ""
    date: Optional[datetime] = None
    # The seeds that have passed in this run, or else those of the slice that has failed.
    seeds: Optional[range] = None
    seconds: int = 0
    # Includes the installation of tools.
    build_seconds: int = 0
    notes: tuple = ()
    # A hash of the files of the commit. Unlike the commit, it still identifies them after a rebase.
    sources: str = ""

    def is_overdue(self, check):
        return self.result in (NEVER_RUN, PARTIAL) or self.due_date(check) <= now()

    def due_date(self, check):
        return self.date + timedelta(days=check.days) if self.date else datetime.min.replace(tzinfo=timezone.utc)


def now():
    return datetime.now(timezone.utc)


def format_date(date):
    return date.strftime(DATE_FORMAT) if date else ""


def in_order(checks, rows):
    """Interrupted runs come first, and then the checks that have been due for the longest time."""
    return sorted(checks, key=lambda check: (rows[check.name].result != PARTIAL, rows[check.name].due_date(check)))


def next_seeds(check, row, skipped_runs=0):
    """The seeds of the next slice. No fresh seeds run until the failed ones have passed."""
    if not check.seeds:
        return None
    if row.result == FAILED and row.seeds:
        return row.seeds
    start = max(check.seeds.first, row.seeds.stop if row.seeds else 0)
    if row.result != PARTIAL:
        start += skipped_runs * check.seeds.per_run
    return range(start, start + check.seeds.size)


def after_pass(check, row, new):
    """The row after a slice has passed. `new` describes only that slice."""
    has_same_sources = row.sources == new.sources
    if row.result == FAILED and has_same_sources:
        return replace(row, date=new.date, notes=("passed when repeated with the same sources, so the failure depends on timing",))
    if row.result == FAILED:
        new = replace(new, notes=(f"failed before, at {row.commit}",))
    elif row.result == PARTIAL and row.seeds and new.seeds and row.seeds.stop == new.seeds.start:
        earlier_commit = () if has_same_sources else (f"seeds below {new.seeds.start} ran at {row.commit}",)
        new = replace(
            new,
            seeds=range(row.seeds.start, new.seeds.stop),
            seconds=row.seconds + new.seconds,
            build_seconds=row.build_seconds + new.build_seconds,
            notes=lasting_notes(row) + earlier_commit,
        )
    if FAILED_UNDER_LOAD in row.notes:
        new = replace(new, notes=(*new.notes, "failed before, on a busy machine"))
    return replace(new, result=PARTIAL if check.seeds and len(new.seeds) < check.seeds.per_run else PASSED)


def after_attempt(row, reason, has_failed_under_load=False):
    """The row after an attempt without a result, which changes neither the last result nor the place in the queue."""
    under_load = (FAILED_UNDER_LOAD,) if has_failed_under_load and FAILED_UNDER_LOAD not in row.notes else ()
    return replace(row, notes=lasting_notes(row) + under_load + (f"{ATTEMPT} {now():%Y-%m-%d}: {reason}",))


def lasting_notes(row):
    return tuple(note for note in row.notes if not note.startswith(ATTEMPT))


class Table:
    """The table in the user's checkout. Each update reads the page again, since the user may edit it or pull meanwhile."""

    def __init__(self, root, checks):
        self.path = root / PAGE
        self.checks = checks

    def read(self):
        """A row for each check. The failure of a check that has left the list stays, so that renaming it hides nothing."""
        return self._read()[1]

    def update(self, changed_rows):
        before, rows, after = self._read()
        lines = "".join(format_row(name, row) for name, row in {**rows, **changed_rows}.items())
        write_atomically(self.path, f"{before}{BEGIN}\n{HEADER}{lines}\n{END}{after}")

    def _read(self):
        try:
            before, _, rest = self.path.read_text(encoding="utf-8").partition(BEGIN)
        except OSError as error:
            raise TableError(f"cannot read the table: {error}") from error
        body, end, after = rest.partition(END)
        if not end:
            raise TableError(f"{self.path} lacks the lines {BEGIN.strip()} and {END.strip()}")
        rows = {check.name: Row() for check in self.checks}
        seen = set()
        for line in filter(None, body.replace(HEADER, "").splitlines()):
            try:
                name, row = parse_row(line)
            except ValueError as error:
                raise TableError(f"{self.path} has an invalid row; correct or delete it: {line}") from error
            if name in seen:
                raise TableError(f"{self.path} has two rows for {name}; keep the failed or the newer one")
            seen.add(name)
            if name in rows or row.result == FAILED:
                rows[name] = row
        return before, rows, after


def format_row(name, row):
    result = f"**{FAILED}**" if row.result == FAILED else row.result
    durations = [f"{seconds} s" if row.date else "" for seconds in (row.seconds, row.build_seconds)]
    cells = [name, result, row.commit, row.sources, format_date(row.date), format_seeds(row.seeds), *durations, "; ".join(row.notes)]
    return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells) + "\n"


def parse_row(line):
    _, name, result, commit, sources, date, seeds, seconds, build_seconds, notes, _ = (cell.strip() for cell in line.split("|"))
    result = result.strip("*")
    if result not in (NEVER_RUN, PASSED, PARTIAL, FAILED):
        raise ValueError(result)
    # Without its sources, any pass would clear the failure.
    if result == FAILED and not sources:
        raise ValueError(line)
    start, _, stop = seeds.partition("..")
    return name, Row(
        result,
        commit,
        datetime.strptime(date, DATE_FORMAT).replace(tzinfo=timezone.utc) if date else None,
        range(int(start), int(stop)) if seeds else None,
        int(seconds.rstrip("s") or 0),
        int(build_seconds.rstrip("s") or 0),
        tuple(filter(None, notes.split("; "))),
        sources,
    )


def write_atomically(path, text):
    """Replaces the file, so that a crash leaves either the old text or the new one."""
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        with open(temporary, "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        # After a run with sudo, the user must still be able to edit the page.
        if os.geteuid() == 0 and path.exists():
            os.chown(temporary, path.stat().st_uid, path.stat().st_gid)
        os.replace(temporary, path)
    finally:
        temporary.unlink(missing_ok=True)
