# SPDX-License-Identifier: Apache-2.0
"""What `make check-due` prints to standard output: the state of all checks, or the summary of a run."""
import collections
import dataclasses
import math

import machine
import runner
import table
from check import format_seeds

FAILING, OVERDUE, UP_TO_DATE = "failing", "overdue", "up to date"
# The order of the list.
STATES = (FAILING, table.PARTIAL, table.NEVER_RUN, OVERDUE, runner.IMPOSSIBLE, UP_TO_DATE)


def state_of(check, row, missing_needs):
    if row.result == table.FAILED:
        return FAILING
    if missing_needs:
        return runner.IMPOSSIBLE
    if row.result != table.PASSED:
        return row.result
    return OVERDUE if row.is_overdue(check) else UP_TO_DATE


def list_entries(checks, rows, workspace):
    """One dictionary for each check, in the order of STATES and then of the queue."""
    entries = []
    for check in table.in_order(checks, rows):
        row, missing_needs = rows[check.name], machine.missing_needs(check)
        seeds = table.next_seeds(check, row)
        entries.append({
            "name": check.name,
            "state": state_of(check, row, missing_needs),
            "missing_needs": missing_needs,
            "needs_idle_machine": check.needs_idle_machine,
            "days": check.days,
            "expected_minutes": math.ceil(workspace.slice_seconds(check) * check.slices / 60),
            "next_command": runner.with_build_functions(check.command_for(seeds)),
            "last_run": {**dataclasses.asdict(row), "date": table.format_date(row.date), "seeds": format_seeds(row.seeds)},
        })
    return sorted(entries, key=lambda entry: STATES.index(entry["state"]))


def list_text(entries):
    lines = [("STATE", "CHECK", "LAST RUN (UTC)", "EVERY", "TAKES", "")]
    for entry in entries:
        last, is_failing = entry["last_run"], entry["state"] == FAILING
        remarks = [
            is_failing and f"at {last['commit']}" + (last["seeds"] and f" with seeds {last['seeds']}"),
            entry["missing_needs"] and "needs " + ", ".join(entry["missing_needs"]),
            entry["needs_idle_machine"] and "needs an idle machine",
            *last["notes"],
        ]
        state = entry["state"].upper() if is_failing else entry["state"]
        every, takes = f"{entry['days']} days", f"{entry['expected_minutes']} min"
        lines.append((state, entry["name"], last["date"], every, takes, "; ".join(filter(None, remarks))))
    counts = collections.Counter(entry["state"] for entry in entries)
    minutes = sum(entry["expected_minutes"] for entry in entries if entry["state"] not in (runner.IMPOSSIBLE, UP_TO_DATE))
    totals = ", ".join(f"{count} {state}" for state, count in counts.items())
    return f"{columns(lines)}\n\n{totals}. The checks that are due take about {minutes} min, without their builds."


def run_entries(outcomes):
    return [{**dataclasses.asdict(outcome), "seeds": format_seeds(outcome.seeds)} for outcome in outcomes]


def run_text(outcomes, checks, rows, is_interrupted):
    """The failures come last, since the end of the output is what a person sees."""
    lines = [("OUTCOME", "CHECK", "SEEDS", "DURATION", "BUILD", "")]
    # Most checks do not fit into a short run. They are only counted, unless some of their slices have run.
    overdue = {check.name for check in checks if rows[check.name].is_overdue(check)}
    unstarted = [one for one in outcomes if one.outcome == runner.NO_TIME and not one.seeds]
    for one in outcomes:
        if one not in unstarted:
            durations = [f"{seconds} s" if seconds else "" for seconds in (one.seconds, one.build_seconds)]
            lines.append((one.outcome, one.name, format_seeds(one.seeds), *durations, one.detail))
    paragraphs = [columns(lines)] if len(lines) > 1 else []
    if unstarted:
        reason = "before the interruption" if is_interrupted else "for lack of time"
        due = sum(one.name in overdue for one in unstarted)
        paragraphs.append(
            f"Checks not started {reason}: {len(unstarted)}, of which {due} are due.\n"
            f"The first of them is {unstarted[0].name} ({unstarted[0].detail})."
        )
    paragraphs += [f"{one.outcome.upper()}: {one.name}\n  log: {one.log}\n  repeat it: {one.repeat}" for one in outcomes if one.repeat]
    if failing := failing_checks(rows):
        paragraphs.append(
            f"FAILING in {table.PAGE}: {' '.join(failing)}\n"
            "A failure counts as a bug of the product until the opposite is shown."
        )
    return "\n\n".join(paragraphs)


def failing_checks(rows):
    return [name for name, row in rows.items() if row.result == table.FAILED]


def columns(lines):
    widths = [max(map(len, column)) for column in zip(*lines)]
    return "\n".join("  ".join(map(str.ljust, line, widths)).rstrip() for line in lines)
