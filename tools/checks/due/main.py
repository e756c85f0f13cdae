#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the long checks that have waited longest, and records their results in docs/design/long-checks.md.

The checks run with fresh seeds and a low priority on a copy of the last commit, so you can go on working. You can interrupt a
run at any time; the next one continues.
"""
import argparse
import json
import math
import signal
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True
import catalog
import report
import runner
import table
from workspace import AlreadyRunning, Workspace

DEFAULT_MINUTES = 60
EXIT_FAILED, EXIT_NO_RESULT, EXIT_ALREADY_RUNNING, EXIT_INTERRUPTED = 1, 3, 4, 130

EXAMPLES = """\
examples:
  make check-due MINUTES=90                    the checks that have waited longest and fit into 90 minutes
  make check-due ARGS=--list                   what is failing, overdue, never run or impossible here
  make check-due ARGS=sim/cluster              one check, however long it takes
  make check-due ARGS='sim fuzz' MINUTES=120   the parts of two targets
  make check-due ARGS='--list --output json'   the same as --list, with the command of each check

exit codes (make turns each error into 2, so a script calls tools/checks/due/main.py):
  0    no check has failed in this run
  1    a check has failed
  2    wrong arguments
  3    a set-up or a build has failed, a check ran no test, a named check gave no result, or the table is damaged
  4    another run is active
  130  interrupted"""


def parse_options(arguments, checks):
    parser = argparse.ArgumentParser(
        prog="tools/checks/due/main.py", description=__doc__, epilog=EXAMPLES, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="a check, or a make target for all its parts; by default all checks")
    parser.add_argument("--minutes", type=float, help=f"end after this time, builds included; {DEFAULT_MINUTES} unless checks are named")
    parser.add_argument("--output", choices=["text", "json"], default="text", help="of the result; progress goes to standard error")
    parser.add_argument(
        "--skip-runs", type=int, default=0, metavar="N", help="skip the seeds of N runs; for a machine that does not commit the table"
    )
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--list", action="store_true", help="only show the state of the checks")
    modes.add_argument("--targets", action="store_true", help="only print the make targets of the checks as JSON, for the nightly workflow")
    modes.add_argument("--update-table", action="store_true", help="only add and remove rows, after a change to catalog.py")
    options = parser.parse_intermixed_args(arguments)
    if options.minutes is None:
        options.minutes = math.inf if options.names else DEFAULT_MINUTES
    if not options.minutes > 0 or options.skip_runs < 0:
        parser.error("--minutes must be above 0, and --skip-runs at least 0")
    for name in options.names:
        if not any(name in (check.name, check.target) for check in checks):
            parser.error(f"there is no check {name}; --list shows the names")
    options.checks = [check for check in checks if not options.names or {check.name, check.target} & set(options.names)]
    return options


def run_checks(options, workspace, results):
    workspace.lock()
    run = runner.Runner(workspace, results, options.minutes, options.skip_runs)
    outcomes = run.run(options.checks)
    rows = results.read()
    if options.output == "json":
        summary = {"commit": run.commit, "checks": report.run_entries(outcomes), "failing": report.failing_checks(rows)}
        print(json.dumps(summary, indent=2))
    else:
        print(report.run_text(outcomes, options.checks, rows, run.is_interrupted))
    kinds = {outcome.outcome for outcome in outcomes}
    if table.FAILED in kinds:
        return EXIT_FAILED
    if run.is_interrupted:
        return EXIT_INTERRUPTED
    is_broken = kinds & {runner.SETUP_FAILED, runner.BUILD_FAILED, runner.NO_TEST}
    return EXIT_NO_RESULT if is_broken or (options.names and kinds != {table.PASSED}) else 0


def main(arguments, root, checks):
    """`root` is the user's checkout. Returns the exit code."""
    options = parse_options(arguments, checks)
    workspace, results = Workspace(root), table.Table(root, checks)
    try:
        if options.targets:
            print(json.dumps(list(dict.fromkeys(check.target for check in options.checks))))
        elif options.update_table:
            results.update({})
        elif options.list:
            # End quietly if the output goes to a program such as `head`.
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            entries = report.list_entries(options.checks, results.read(), workspace)
            print(json.dumps(entries, indent=2) if options.output == "json" else report.list_text(entries))
        else:
            return run_checks(options, workspace, results)
    except AlreadyRunning as error:
        runner.say(error)
        return EXIT_ALREADY_RUNNING
    except (table.TableError, OSError) as error:
        runner.say(error)
        return EXIT_NO_RESULT
    except subprocess.CalledProcessError as error:
        runner.say(f"cannot find the last commit: {error.stderr.strip()}")
        return EXIT_NO_RESULT
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:], Path(__file__).resolve().parents[3], catalog.CHECKS))
